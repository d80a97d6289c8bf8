package roundtrip

import (
	"reflect"
	"slices"
)

// Exclusion is a field that callers can set, and that a codec leaves out.
type Exclusion struct {
	Path string
	// Embedded is set for an unexported embedded struct, which has exported fields.
	Embedded bool
}

// Excluded returns the fields of t, at any depth, whose struct tag with the given key is "-". It skips types that have
// one of the methods in own.
func Excluded(t reflect.Type, tag string, own Methods) (found []Exclusion) {
	seen := map[reflect.Type]bool{}
	var walk func(t reflect.Type, path string)
	walk = func(t reflect.Type, path string) {
		if seen[t] || Has(t, own) {
			return
		}
		seen[t] = true
		switch t.Kind() {
		case reflect.Pointer:
			walk(t.Elem(), path)
		case reflect.Slice, reflect.Array:
			walk(t.Elem(), path+"[]")
		case reflect.Map:
			walk(t.Key(), path+"[]")
			walk(t.Elem(), path+"[]")
		case reflect.Struct:
			for f := range t.Fields() {
				if f.Tag.Get(tag) != "-" {
					walk(f.Type, path+"."+f.Name)
				} else if f.IsExported() || f.Anonymous && hasExportedFields(f.Type) {
					found = append(found, Exclusion{Path: path + "." + f.Name, Embedded: !f.IsExported()})
				}
			}
		}
	}
	walk(t, t.Name())
	return found
}

func hasExportedFields(t reflect.Type) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t.Kind() == reflect.Struct && slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
}
