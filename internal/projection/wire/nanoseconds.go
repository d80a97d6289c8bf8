package wire

import (
	"reflect"
	"time"
)

// ExactTime returns the codecs of two columns that together store a time.Time with its nanoseconds. rest holds the 0 to
// 999 nanoseconds that timestamptz lacks. It also takes a *time.Time, and must be decoded after instant.
func ExactTime() (instant, rest Codec) {
	instant = timeCodec()
	instant.Normalize = func(v reflect.Value) error {
		t := v.Interface().(time.Time)
		v.Set(reflect.ValueOf(t.UTC()))
		_, err := storedTime(t)
		return err
	}
	return instant, newCodec("bigint", "bigint", nanosecondsOf, addNanoseconds)
}

func nanosecondsOf(v reflect.Value) (int64, error) {
	if v = reflect.Indirect(v); !v.IsValid() {
		return 0, nil
	}
	return int64(v.Interface().(time.Time).Nanosecond()) % int64(time.Microsecond), nil
}

func addNanoseconds(n int64, v reflect.Value) error {
	if v = reflect.Indirect(v); v.IsValid() {
		v.Set(reflect.ValueOf(v.Interface().(time.Time).Add(time.Duration(n))))
	}
	return nil
}
