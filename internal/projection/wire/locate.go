package wire

import (
	"reflect"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// Locate returns the path to the innermost part of v that jsonb cannot hold, such as ".Lines[].Note". It has no map keys.
func Locate(v reflect.Value) (path string) {
	for range maxFieldDepth { // the value may be cyclic
		part, step := unstorablePart(reflect.Indirect(v))
		if step == "" {
			break
		}
		v = part
		path += step
	}
	return path
}

// unstorablePart returns a field or an element of v that jsonb cannot hold. step is empty if there is none.
func unstorablePart(v reflect.Value) (part reflect.Value, step string) {
	if !v.IsValid() || !hasParts(v.Type()) {
		return v, ""
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanInterface() && !isStorable(v.Field(i)) {
				return v.Field(i), "." + v.Type().Field(i).Name
			}
		}
	case reflect.Slice, reflect.Array, reflect.Map:
		for _, elem := range v.Seq2() {
			if !isStorable(elem) {
				return elem, "[]"
			}
		}
	}
	return v, ""
}

func isStorable(v reflect.Value) bool {
	back := reflect.New(v.Type()).Elem()
	data, err := encodeJSON(roundtrip.Copy(v), true, false)
	return err == nil && decodeJSON(data, back, false) == nil && roundtrip.Lost(v, back, roundtrip.ReadJSON) == nil
}
