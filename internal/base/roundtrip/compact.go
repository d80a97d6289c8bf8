package roundtrip

import (
	"reflect"
	"strings"
)

// CompactStrings moves the strings of the given values into one new allocation, and returns its size. A string that was
// cut from a longer text keeps all of that alive, so only a copy takes no more memory than its length.
//
// The values must be addressable, and no other goroutine may read them. Maps and pointers are not followed.
func CompactStrings(values ...reflect.Value) (size int) {
	for _, v := range values {
		visitStrings(v, func(s *string) { size += len(*s) })
	}
	var all strings.Builder
	all.Grow(size)
	for _, v := range values {
		visitStrings(v, func(s *string) {
			all.WriteString(*s)
			*s = all.String()[all.Len()-len(*s):]
		})
	}
	return size
}

func visitStrings(v reflect.Value, visit func(*string)) {
	switch v.Kind() {
	case reflect.String:
		visit((*string)(v.Addr().UnsafePointer())) // SetString refuses an unexported field
	case reflect.Slice, reflect.Array:
		if elem := v.Type().Elem().Kind(); elem == reflect.String || !isScalar(elem) {
			for i := range v.Len() {
				visitStrings(v.Index(i), visit)
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			visitStrings(v.Field(i), visit)
		}
	}
}
