package wire

import (
	"bytes"
	"database/sql"
	"database/sql/driver"
	"encoding"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// sqlValue is a pointer to a type that converts itself for database/sql.
type sqlValue interface {
	driver.Valuer
	sql.Scanner
}

// ForMethods returns a codec that uses the text or database/sql methods of t, if it has suitable ones. It serves types
// whose fields cannot be stored.
func ForMethods(t reflect.Type, path string) (w Codec, ok bool) {
	switch {
	case t == reflect.TypeFor[url.URL]():
		return convertedCodec("text", "text", roundtrip.MarshalBinary,
			func(v reflect.Value) (string, error) {
				s := v.Addr().Interface().(*url.URL).String()
				return s, CheckText(s)
			},
			func(s string, v reflect.Value) error {
				if v.Addr().Interface().(*url.URL).UnmarshalBinary([]byte(s)) != nil {
					return errors.New("the URL is malformed") // the parser's error would quote it
				}
				return nil
			}), true
	case hasTextByAddress(t):
		w = textCodec(t, path, t == bigIntType || isDecimal(t))
		w.Key = false // the type may contain pointers, which == compares by address
	default:
		if w, ok = valuerCodec(t); !ok {
			return w, false
		}
		w.Lossy = checkPromoted(t, path, roundtrip.Scan)
	}
	return w, w.Lossy == nil
}

func isDecimal(t reflect.Type) bool { return strings.HasSuffix(t.Name(), "Decimal") }

func hasTextByAddress(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(textMarshalerType) && p.Implements(textUnmarshalerType) && t != bigFloatType
}

// convertedCodec returns the codec of a type that has its own conversion methods, such as MarshalText and
// UnmarshalText. decode always receives a zero value to fill.
func convertedCodec[T any](
	name, sqlType string, method roundtrip.Methods, encode func(reflect.Value) (T, error), decode func(T, reflect.Value) error,
) Codec {
	w := newCodec(name, sqlType, encode, func(stored T, v reflect.Value) error { v.SetZero(); return decode(stored, v) })
	w.Normalize = func(v reflect.Value) error {
		stored, err := encode(v)
		if text, ok := any(&stored).(*string); ok && isBadText(err) {
			*text = safetext.Clean(*text)
		} else if err != nil {
			return err
		}
		back := reflect.New(v.Type()).Elem()
		if err := decode(stored, back); err != nil {
			return &unstorable{fmt.Errorf("%s cannot be read back: %w", v.Type(), err), "set a valid value in the fold, or use a pointer"}
		}
		err = roundtrip.Lost(v, back, method)
		v.Set(back)
		return err
	}
	return w
}

// textCodec returns the codec that stores a type with MarshalText and UnmarshalText as text or numeric.
func textCodec(t reflect.Type, path string, numeric bool) Codec {
	encode := func(v reflect.Value) (string, error) {
		b, err := v.Addr().Interface().(encoding.TextMarshaler).MarshalText()
		if err != nil {
			return "", err
		}
		s := string(b)
		if numeric {
			s = plainNumber(s)
		}
		return s, CheckText(s)
	}
	decode := func(s string, v reflect.Value) error {
		return v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(s))
	}
	// Types like uuid.NullUUID have a null value whose text cannot be read back, so it is stored as NULL.
	nullable := succeeds(func() bool {
		zero := reflect.New(t).Elem()
		if !isNull(zero) {
			return false
		}
		s, err := encode(zero)
		return err != nil || numeric && (s == "" || s == "null") || decode(s, zero) != nil
	})
	sqlType := "text"
	if numeric {
		sqlType = "numeric"
	}
	w := convertedCodec("text", sqlType, roundtrip.UnmarshalText, func(v reflect.Value) (string, error) {
		if nullable && isNull(v) {
			return "", ErrNull
		}
		return encode(v)
	}, decode)
	w.Key, w.Text, w.Nullable = !numeric, !numeric, nullable
	w.Lossy = checkPromoted(t, path, roundtrip.UnmarshalText)
	return w
}

func isNull(v reflect.Value) bool {
	valuer, ok := v.Addr().Interface().(driver.Valuer)
	if !ok {
		return false
	}
	value, err := valuer.Value()
	return value == nil && err == nil
}

// succeeds returns the result of try, or false if it panics. This package calls the methods of user types with sample
// values, on which they may panic.
func succeeds(try func() bool) bool {
	defer func() { _ = recover() }()
	return try()
}

// valuerCodec returns the codec of a type that implements driver.Valuer and sql.Scanner. The Go type that Value returns
// determines the column type. If Value returns nil for the zero value, valuerCodec scans sample values until Value
// returns something else.
func valuerCodec(t reflect.Type) (Codec, bool) {
	for _, sample := range []any{nil, "1", uuid.Max.String(), int64(1), 1.5, true, time.Unix(1, 0), []byte("{}")} {
		probe, ok := reflect.New(t).Interface().(sqlValue)
		if !ok {
			break
		}
		var value driver.Value
		if !succeeds(func() bool {
			if sample != nil && probe.Scan(sample) != nil {
				return false
			}
			var err error
			value, err = probe.Value()
			return err == nil
		}) {
			continue
		}
		switch value.(type) {
		case string:
			return scannedCodec("text", func(s string) (string, error) { return s, CheckText(s) }), true
		case []byte:
			return scannedCodec("bytea", func(b []byte) ([]byte, error) {
				if b == nil {
					return nil, ErrNull
				}
				return bytes.Clone(b), nil
			}), true
		case time.Time:
			return scannedCodec("timestamptz", storedTime), true
		case int64:
			return scannedCodec("bigint", unchanged[int64]), true
		case float64:
			return scannedCodec("double precision", unchanged[float64]), true
		case bool:
			return scannedCodec("boolean", unchanged[bool]), true
		}
	}
	return Codec{}, false
}

func unchanged[T any](v T) (T, error) { return v, nil }

// scannedCodec returns the codec of a type whose Value returns a T or nil. stored converts a T to the form that the
// column holds.
func scannedCodec[T any](sqlType string, stored func(T) (T, error)) Codec {
	w := convertedCodec(sqlType, sqlType, roundtrip.Scan,
		func(v reflect.Value) (T, error) {
			value, err := v.Addr().Interface().(sqlValue).Value()
			typed, ok := value.(T)
			switch {
			case err != nil:
				return typed, err
			case value == nil:
				return typed, ErrNull
			case !ok:
				return typed, fmt.Errorf("%s.Value returned %T for a %s column: always return %T or nil", v.Type(), value, sqlType, typed)
			}
			return stored(typed)
		},
		func(value T, v reflect.Value) error {
			value, err := stored(value)
			if err != nil {
				return err
			}
			return v.Addr().Interface().(sqlValue).Scan(value)
		})
	w.Nullable = true
	return w
}

// SetNull gives v, a pointer or a nullable type, the value for NULL.
func SetNull(v reflect.Value) error {
	v.SetZero()
	if scanner, ok := v.Addr().Interface().(sql.Scanner); ok && !isNull(v) {
		return scanner.Scan(nil)
	}
	return nil
}
