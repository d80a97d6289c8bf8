package roundtrip

import (
	"reflect"
	"time"
)

// isTime reports whether t is time.Time, or is defined as that.
func isTime(t reflect.Type) bool { return t.Kind() == reflect.Struct && t.ConvertibleTo(timeType) }

func timeIn(v reflect.Value) time.Time { return v.Convert(timeType).Interface().(time.Time) }

// Times returns the times in value, by their paths.
func Times(value any) map[string]time.Time {
	times := map[string]time.Time{}
	Walk(reflect.ValueOf(value), func(v reflect.Value, p Path) bool {
		if isTime(v.Type()) && v.CanInterface() {
			times[p.String()] = timeIn(v)
		}
		return !HasScalarElements(v.Type())
	})
	return times
}

// WithTimes returns a copy of value that has the given times at their paths.
func WithTimes(value any, times map[string]time.Time) any {
	Edit(reflect.ValueOf(&value).Elem(), func(v reflect.Value, p Path) bool {
		if isTime(v.Type()) {
			if t, ok := times[p.String()]; ok {
				v.Set(reflect.ValueOf(t).Convert(v.Type()))
			}
		}
		return !HasScalarElements(v.Type())
	})
	return value
}
