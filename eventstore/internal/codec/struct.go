package codec

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

type fieldTag struct {
	name      string
	skip      bool
	omitEmpty bool
	inline    bool // store the fields of a named struct as if it were embedded
	noInline  bool // store an embedded struct as a named field
	exactCase bool
	aliases   []string
}

func (b *planBuilder) planStruct(p *plan, path string) {
	p.shape = shapeStruct
	byName := map[string]int{}
	b.planFields(p, byName, p.typ, nil, path)
	p.byName = byName
}

// planFields adds the stored fields of struct t to p. index locates t within p's type, and is nil unless t is embedded.
func (b *planBuilder) planFields(p *plan, byName map[string]int, t reflect.Type, index []int, path string) {
	for i := range t.NumField() {
		f := t.Field(i)
		fieldPath := path + "." + f.Name
		if f.Name == "_" {
			continue
		}
		tag, ok := b.parseTag(f, fieldPath)
		if ok && !tag.skip && b.dialect == dialectJSONTags {
			tag = b.applyJSONTag(tag, t, f, fieldPath)
		}
		if !ok || tag.skip {
			continue
		}
		fieldIndex := append(append([]int(nil), index...), i)
		if tag.inline || f.Anonymous && !tag.noInline {
			if b.planEmbedded(p, byName, f, tag, fieldIndex, fieldPath) {
				continue
			}
		}
		if !f.IsExported() {
			b.refuse(fieldPath, "is unexported, so its value would be lost", "export it, or tag it `"+b.tagName()+":\"-\"`; "+
				"if it belongs to another package, use that package's type or an alias, so that its marshal methods apply")
			continue
		}
		field := fieldPlan{name: tag.name, goName: f.Name, index: fieldIndex, omitEmpty: tag.omitEmpty, exactCase: tag.exactCase}
		if field.name == "" {
			field.name = f.Name
		}
		field.oldCode = b.oldCodeAt(p.typ, fieldIndex, fieldPath)
		field.header = appendText(nil, field.name)
		field.plan = b.plan(f.Type, fieldPath)
		for _, name := range append([]string{field.name}, tag.aliases...) {
			if other, taken := byName[name]; taken && other < len(p.fields) {
				b.refuse(fieldPath, fmt.Sprintf("is stored as %q, like field %s", name, p.fields[other].goName), "rename one of them with a tag")
			}
			if upcast.IsAnnotation(name) {
				b.refuse(fieldPath, fmt.Sprintf("is stored as %q, which Daybook reserves", name), "rename it with a tag")
			}
			byName[name] = len(p.fields)
		}
		p.fields = append(p.fields, field)
	}
}

// oldCodeAt returns the tag oldcode of a field of t, or else that of the embedded struct to which it belongs.
func (b *planBuilder) oldCodeAt(t reflect.Type, index []int, path string) upcast.OldCode {
	for ; len(index) > 0; index = index[:len(index)-1] {
		text, tagged := t.FieldByIndex(index).Tag.Lookup(upcast.OldCodeTag)
		if choice := upcast.OldCode(text); choice == upcast.Wait || choice == upcast.Ignore {
			return choice
		} else if tagged {
			b.refuse(path, fmt.Sprintf("has the tag `oldcode:%q`", text), "write `oldcode:\"wait\"` or `oldcode:\"ignore\"`")
		}
	}
	return ""
}

// planEmbedded inlines or rejects the embedded field f. It returns false if f must be stored like a named field
// instead.
func (b *planBuilder) planEmbedded(p *plan, byName map[string]int, f reflect.StructField, tag fieldTag, fieldIndex []int, fieldPath string) bool {
	t := f.Type
	pointer := t.Kind() == reflect.Pointer
	if pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct {
		return false
	}
	if t == timeType || b.hasMarshalMethods(t) {
		if b.dialect == dialectJSON {
			remedy := "give it a field name"
			if !f.Anonymous {
				remedy = `remove the json option "embed"`
			}
			b.refuse(fieldPath, fmt.Sprintf("embeds %s, whose marshal methods encoding/json would ignore here", t), remedy)
			return true
		}
		return false
	}
	if pointer {
		remedy := "tag it `msgpack:\",noinline\"`"
		if b.dialect == dialectJSON {
			remedy = "tag it `json:\"" + f.Name + "\"`"
		}
		b.refuse(fieldPath, "embeds a pointer, so nil could not be distinguished from a zero struct", remedy)
		return true
	}
	if tag.name != "" {
		b.refuse(fieldPath, "embeds a struct under a name", "tag it `msgpack:\""+tag.name+",noinline\"` to store it as a named field, or remove the name")
		return true
	}
	b.planFields(p, byName, t, fieldIndex, fieldPath)
	return true
}

func (b *planBuilder) hasMarshalMethods(t reflect.Type) bool {
	return slices.ContainsFunc(b.pairs(), func(pair methodPair) bool {
		write, read := pair.find(t)
		return write != nil || read != nil
	})
}

func (b *planBuilder) tagName() string {
	if b.dialect == dialectJSON {
		return "json"
	}
	return "msgpack"
}

// parseTag parses the codec's tag on f. It records an error and returns false if the tag is invalid.
func (b *planBuilder) parseTag(f reflect.StructField, path string) (fieldTag, bool) {
	if b.dialect == dialectJSON {
		j := roundtrip.JSONFieldOf(f)
		if !validJSONName(j.TagName) {
			b.refuse(path, fmt.Sprintf("has the tag name %q, which encoding/json ignores", j.TagName), "use letters, digits and plain punctuation")
			return fieldTag{}, false
		}
		if reason, remedy := j.Unsupported(); reason != "" {
			b.refuse(path, reason, remedy)
			return fieldTag{}, false
		}
		inline := j.Inlined() != nil
		return fieldTag{
			name: j.TagName, skip: j.Skipped, inline: inline, noInline: !inline,
			omitEmpty: j.Has("omitempty") || j.Has("omitzero"), exactCase: j.Has("case:strict"),
		}, true
	}
	text := f.Tag.Get("msgpack")
	if text == "-" {
		return fieldTag{skip: true}, true
	}
	name, rest, _ := strings.Cut(text, ",")
	tag := fieldTag{name: name}
	if strings.ContainsAny(name, ":'\\()") {
		b.refuse(path, fmt.Sprintf("has the tag %q", text), "write a plain name first, then options, as in `msgpack:\"name,omitempty\"`")
		return tag, false
	}
	if f.Name == "_msgpack" {
		b.refuse(path, "sets options for the whole struct", "set them on each field; structs are always stored with their field names")
		return tag, false
	}
	for option := range strings.SplitSeq(rest, ",") {
		option = strings.TrimSpace(option)
		alias, isAlias := strings.CutPrefix(option, "alias:")
		switch {
		case option == "", option == "inline":
		case option == "omitempty":
			tag.omitEmpty = true
		case option == "noinline":
			tag.noInline = true
		case isAlias && alias != "":
			tag.aliases = append(tag.aliases, alias)
		default:
			b.refuse(path, fmt.Sprintf("has the tag option %q", option), "use omitempty, noinline or alias:name")
			return tag, false
		}
	}
	return tag, true
}

// quotes reports whether the tag option "string" makes encoding/json quote the value of f, which is a field of p.
func (p *plan) quotes(f fieldPlan) bool {
	scalar := f.plan.shape <= shapeString || f.plan.shape == shapePointer && f.plan.elem.shape <= shapeString
	return scalar && roundtrip.JSONFieldOf(p.typ.FieldByIndex(f.index)).Has("string")
}

// validJSONName reports whether encoding/json accepts name in a tag. It silently uses the Go name instead of an invalid
// one.
func validJSONName(name string) bool {
	for _, c := range name {
		if !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", c) && !unicode.IsLetter(c) && !unicode.IsDigit(c) {
			return false
		}
	}
	return true
}

// jsonTagsContentType is a separate media type, not a parameter of application/msgpack. A reader that ignores
// parameters would look for the Go field names and return zero values.
const jsonTagsContentType = "application/vnd.daybook.json-tags+msgpack"

// NewMsgpackJSONTags returns the MessagePack codec that honours json tags.
func NewMsgpackJSONTags(invalid InvalidArgFunc) *Msgpack {
	return newMsgpack(dialectJSONTags, invalid)
}

// applyJSONTag combines the json tag of f, a field of owner, with its parsed msgpack tag. The json name takes
// precedence, so the msgpack name can still describe payloads that were written before the type switched codecs.
func (b *planBuilder) applyJSONTag(tag fieldTag, owner reflect.Type, f reflect.StructField, path string) fieldTag {
	j := roundtrip.JSONFieldOf(f)
	if j.Skipped {
		tag.skip = tag.name == ""
		if tag.skip && roundtrip.Has(owner, roundtrip.WriteJSONValue) {
			b.refuse(path, "is tagged `json:\"-\"`, but may be written by MarshalJSON, which this codec does not call",
				"tag it `msgpack:\"-\"` to leave it out, or `msgpack:\""+f.Name+"\"` to store it")
		}
		return tag
	}
	if j.TagName != "" && validJSONName(j.TagName) {
		tag.name = j.TagName
		tag.noInline = true
	}
	switch f.Type.Kind() {
	case reflect.Struct, reflect.Array:
	case reflect.Slice, reflect.Map:
		tag.omitEmpty = tag.omitEmpty || j.Has("omitempty") // omitzero does not apply: empty must stay distinct from nil
	default:
		tag.omitEmpty = tag.omitEmpty || j.Has("omitempty") || j.Has("omitzero")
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
			path := prefix + f.goName
			j := roundtrip.JSONFieldOf(p.typ.FieldByIndex(f.index))
			chosen, _, _ := strings.Cut(j.Tag.Get("msgpack"), ",")
			switch {
			case chosen != "":
			case hiddenFromJSON(p.typ, f.index):
				hidden = append(hidden, path)
				continue
			case j.TagName != "" && j.TagName != f.name:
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
		if roundtrip.JSONFieldOf(t.FieldByIndex(index[:i+1])).Skipped {
			return true
		}
	}
	return false
}
