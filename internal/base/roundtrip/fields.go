package roundtrip

import (
	"cmp"
	"iter"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// JSONField is a field of a struct, with its json tag.
type JSONField struct {
	reflect.StructField
	// TagName is the name in the tag, or "". Options is the rest of the tag, after the first comma.
	TagName, Options string
	// Skipped is set by the tag "-".
	Skipped bool
}

// JSONFields lists the fields that struct t declares, including unexported and skipped ones. The caller descends into
// embedded structs, and decides what happens if two fields have the same key.
func JSONFields(t reflect.Type) iter.Seq[JSONField] {
	return func(yield func(JSONField) bool) {
		for f := range t.Fields() {
			if !yield(JSONFieldOf(f)) {
				return
			}
		}
	}
}

// JSONFieldOf parses the json tag of f.
func JSONFieldOf(f reflect.StructField) JSONField {
	tag := f.Tag.Get("json")
	name, options, _ := strings.Cut(tag, ",")
	return JSONField{StructField: f, TagName: name, Options: options, Skipped: tag == "-"}
}

// Key returns the field's name in a JSON object.
func (f JSONField) Key() string { return cmp.Or(f.TagName, f.Name) }

// Has reports whether the tag has an option, such as "omitempty" or "case:strict". Like encoding/json, it ignores
// what follows the option's last word.
func (f JSONField) Has(option string) bool {
	return slices.ContainsFunc(strings.Split(f.Options, ","), func(text string) bool {
		rest, found := strings.CutPrefix(text, option)
		return found && strings.IndexFunc(rest, func(c rune) bool { return c == '_' || unicode.IsLetter(c) || unicode.IsNumber(c) }) != 0
	})
}

// Inlined returns the struct whose fields encoding/json writes in place of f, or nil. Such a field is embedded in Go, or
// has the option "embed".
func (f JSONField) Inlined() reflect.Type {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if !f.Anonymous && !f.embeds() || f.TagName != "" || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

func (f JSONField) embeds() bool { return f.IsExported() && f.TagName == "" && f.Has("embed") }

// Unsupported returns the reason why the options of f prevent storing it by name, and the remedy. Both are empty if they
// do not.
func (f JSONField) Unsupported() (reason, remedy string) {
	switch {
	case f.Has("format"):
		return `has the json option "format", which encoding/json refuses`, "remove it, and use a type with marshal methods"
	case f.embeds() && f.Inlined() == nil:
		return `has the json option "embed" but is no struct, so its keys could replace other fields`, "remove the option"
	}
	return "", ""
}
