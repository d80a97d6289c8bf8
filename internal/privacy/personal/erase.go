package personal

import (
	"encoding/json"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// Erase returns a copy of payload in which personal strings are [Erased] and other personal values are zero. Unlike
// [Redacted], it covers values that were stored before their field was tagged. It panics on a cycle.
func Erase(payload any) any {
	v := roundtrip.Copy(reflect.ValueOf(payload))
	erase(v, false, 0)
	return v.Interface()
}

// erase copies the memory that v refers to before it changes it. all means that v is part of a personal field.
func erase(v reflect.Value, all bool, depth int) {
	const maxDepth = 3000 // the codecs allow 1,000 levels
	if depth > maxDepth {
		panic("the payload has a cycle")
	}
	hidden := func(f reflect.StructField) bool { return !f.IsExported() && !f.Anonymous }
	switch t := v.Type(); {
	case !all && !Has(t):
	case t.Kind() == reflect.Struct && !(all && v.CanSet() && slices.ContainsFunc(reflect.VisibleFields(t), hidden)):
		for f, field := range v.Fields() {
			if !hidden(f) {
				erase(field, all || roleOf(f) == RolePersonal, depth+1)
			}
		}
	case !v.CanSet():
	case t.Kind() == reflect.Pointer && !v.IsNil():
		v.Set(roundtrip.Copy(v.Elem()).Addr())
		erase(v.Elem(), all, depth+1)
	case all && t.Kind() == reflect.String && t != reflect.TypeFor[json.Number]():
		v.SetString(Erased)
	case all:
		v.SetZero()
	case t.Kind() == reflect.Map && !v.IsNil():
		own := reflect.MakeMap(t)
		for key, elem := range v.Seq2() {
			elem = roundtrip.Copy(elem)
			erase(elem, false, depth+1)
			own.SetMapIndex(key, elem)
		}
		v.Set(own)
	case t.Kind() == reflect.Slice, t.Kind() == reflect.Array:
		if t.Kind() == reflect.Slice {
			v.Set(reflect.AppendSlice(v.Slice3(0, 0, 0), v))
		}
		for i := range v.Len() {
			erase(v.Index(i), false, depth+1)
		}
	}
}
