package roundtrip

import (
	"cmp"
	"iter"
	"reflect"
	"slices"
	"strings"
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

// Has reports whether the tag has an option, such as "omitempty".
func (f JSONField) Has(option string) bool {
	return slices.Contains(strings.Split(f.Options, ","), option)
}

// Inlined returns the embedded struct whose fields encoding/json writes in place of f, or nil.
func (f JSONField) Inlined() reflect.Type {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if !f.Anonymous || f.TagName != "" || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}
