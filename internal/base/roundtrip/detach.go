package roundtrip

import "reflect"

// maxDetachDepth ends the copy of a value that refers to itself.
const maxDetachDepth = 100

// Detach returns a copy of value that shares no changeable memory with it. If it cannot copy a part, such as a slice in
// an unexported field, it returns value itself and false.
func Detach(value any) (_ any, ok bool) {
	if value == nil {
		return nil, true
	}
	if leaf, _ := isLeaf(reflect.TypeOf(value)); leaf {
		return value, true
	}
	if c := Copy(reflect.ValueOf(value)); detach(c, 0) {
		return c.Interface(), true
	}
	return value, false
}

// detach replaces all that v refers to with copies.
func detach(v reflect.Value, depth int) bool {
	if leaf, _ := isLeaf(v.Type()); leaf || v.IsZero() {
		return true
	}
	if depth++; depth > maxDetachDepth || !v.CanSet() {
		return false
	}
	ok := true
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(Copy(v.Elem()).Addr())
		ok = detach(v.Elem(), depth)
	case reflect.Interface:
		c := Copy(v.Elem())
		ok = detach(c, depth)
		v.Set(c)
	case reflect.Slice:
		v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		fallthrough
	case reflect.Array:
		leaves, _ := isLeaf(v.Type().Elem())
		for i := 0; ok && !leaves && i < v.Len(); i++ {
			ok = detach(v.Index(i), depth)
		}
	case reflect.Map:
		m := reflect.MakeMapWithSize(v.Type(), v.Len())
		for entry := v.MapRange(); ok && entry.Next(); {
			c := Copy(entry.Value())
			ok = detach(c, depth)
			m.SetMapIndex(entry.Key(), c)
		}
		v.Set(m)
	case reflect.Struct:
		for i := 0; ok && i < v.NumField(); i++ {
			ok = detach(v.Field(i), depth)
		}
	default:
		ok = false
	}
	return ok
}
