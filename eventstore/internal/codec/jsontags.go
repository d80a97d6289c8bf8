package codec

import (
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/internal/roundtrip"
)

// jsonTagsContentType is a media type of its own. A parameter of application/msgpack would not do: a reader that ignores
// parameters would look for the Go names and return zero values.
const jsonTagsContentType = "application/vnd.daybook.json-tags+msgpack"

// NewMsgpackJSONTags returns the MessagePack codec that honours json tags.
func NewMsgpackJSONTags(invalid Invalid) *Msgpack {
	return &Msgpack{planner{dialect: dialectJSONTags, invalid: invalid}}
}

// applyJSONTag combines the json tag of f, a field of owner, with its parsed msgpack tag. The json name wins, which
// leaves the msgpack name free to describe the payloads from before the switch.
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
		tag.name, tag.apart = name, true
	}
	for option := range strings.SplitSeq(options, ",") {
		switch f.Type.Kind() {
		case reflect.Struct, reflect.Array:
		case reflect.Slice, reflect.Map:
			tag.omit = tag.omit || option == "omitempty" // omitzero keeps empty apart from nil
		default:
			tag.omit = tag.omit || option == "omitempty" || option == "omitzero"
		}
	}
	return tag
}

// IgnoredJSONTags returns the paths of the fields of t whose json tag c ignores. Hidden fields are stored despite
// json:"-". Renamed fields are stored under their Go name, which loses nothing. A name in a msgpack tag is deliberate
// and is not reported. A struct type that occurs several times is reported at its first path.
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

// hiddenFromJSON reports whether the field at index, or an embedded struct on the way to it, is tagged json:"-".
func hiddenFromJSON(t reflect.Type, index []int) bool {
	for i := range index {
		if t.FieldByIndex(index[:i+1]).Tag.Get("json") == "-" {
			return true
		}
	}
	return false
}
