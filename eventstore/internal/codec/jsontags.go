package codec

import (
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/roundtrip"
)

// jsonTagsContentType is a separate media type, not a parameter of application/msgpack. A reader that ignores
// parameters would look for the Go field names and return zero values.
const jsonTagsContentType = "application/vnd.daybook.json-tags+msgpack"

// NewMsgpackJSONTags returns the MessagePack codec that honours json tags.
func NewMsgpackJSONTags(invalid InvalidArgFunc) *Msgpack {
	return &Msgpack{planner{dialect: dialectJSONTags, invalid: invalid}}
}

// applyJSONTag combines the json tag of f, a field of owner, with its parsed msgpack tag. The json name takes
// precedence, so the msgpack name can still describe payloads that were written before the type switched codecs.
func (b *planBuilder) applyJSONTag(tag fieldTag, owner reflect.Type, f reflect.StructField, path string) fieldTag {
	text := f.Tag.Get("json")
	if text == "-" {
		tag.skip = tag.name == ""
		if tag.skip && roundtrip.Has(owner, roundtrip.MarshalJSON) {
			b.refuse(path, "is tagged `json:\"-\"`, but may be written by MarshalJSON, which this codec does not call",
				"tag it `msgpack:\"-\"` to leave it out, or `msgpack:\""+f.Name+"\"` to store it")
		}
		return tag
	}
	name, options, _ := strings.Cut(text, ",")
	if name != "" && validJSONName(name) {
		tag.name, tag.noInline = name, true
	}
	for option := range strings.SplitSeq(options, ",") {
		switch f.Type.Kind() {
		case reflect.Struct, reflect.Array:
		case reflect.Slice, reflect.Map:
			tag.omitEmpty = tag.omitEmpty || option == "omitempty" // omitzero does not apply: empty must stay distinct from nil
		default:
			tag.omitEmpty = tag.omitEmpty || option == "omitempty" || option == "omitzero"
		}
	}
	return tag
}

// IgnoredJSONTags returns the paths of the fields of t whose json tag c ignores. The fields in hidden are stored
// despite json:"-". The fields in renamed are stored under their Go name, which loses no data. A field with a name in
// its msgpack tag is not reported, because that choice is deliberate. A struct type that occurs several times is
// reported only at its first path.
func (c *Msgpack) IgnoredJSONTags(t reflect.Type) (hidden, renamed []string) {
	if c.dialect != dialectMsgpack {
		return nil, nil
	}
	seen := map[*plan]bool{}
	var visit func(p *plan, prefix string)
	visit = func(p *plan, prefix string) {
		if p == nil || seen[p] {
			return
		}
		seen[p] = true
		visit(p.elem, prefix)
		for _, f := range p.fields {
			path, tags := prefix+f.goName, p.typ.FieldByIndex(f.index).Tag
			chosen, _, _ := strings.Cut(tags.Get("msgpack"), ",")
			switch name, _, _ := strings.Cut(tags.Get("json"), ","); {
			case chosen != "":
			case hiddenFromJSON(p.typ, f.index):
				hidden = append(hidden, path)
				continue
			case name != "" && name != f.name:
				renamed = append(renamed, path)
			}
			visit(f.plan, path+".")
		}
	}
	if root, err := c.planOf(t); err == nil {
		visit(root, "")
	}
	return hidden, renamed
}

// hiddenFromJSON reports whether the field at index, or an embedded struct that contains it, is tagged json:"-".
func hiddenFromJSON(t reflect.Type, index []int) bool {
	for i := range index {
		if t.FieldByIndex(index[:i+1]).Tag.Get("json") == "-" {
			return true
		}
	}
	return false
}
