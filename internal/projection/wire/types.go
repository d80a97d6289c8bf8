package wire

import (
	"encoding"
	"fmt"
	"math/big"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/safetext"
)

var (
	timeType            = reflect.TypeFor[time.Time]()
	uuidType            = reflect.TypeFor[uuid.UUID]()
	bigIntType          = reflect.TypeFor[big.Int]()
	bigFloatType        = reflect.TypeFor[big.Float]()
	textMarshalerType   = reflect.TypeFor[encoding.TextMarshaler]()
	textUnmarshalerType = reflect.TypeFor[encoding.TextUnmarshaler]()
	textAppenderType    = reflect.TypeFor[encoding.TextAppender]()
)

// The driver counts microseconds in 64 bits, and would silently overflow outside these years.
const minYear, maxYear = -4712, 294_000

// IsScalar reports whether t is stored in one column, and not in one column per field.
func IsScalar(t reflect.Type) bool {
	return t == timeType || t == uuidType || hasText(t) || t.Kind() != reflect.Struct
}

func isUUIDArray(t reflect.Type) bool { return t.Kind() == reflect.Array && t.ConvertibleTo(uuidType) }

func hasText(t reflect.Type) bool {
	return t.Implements(textMarshalerType) && reflect.PointerTo(t).Implements(textUnmarshalerType)
}

// For returns the codec for t. The option of the db tag takes precedence over the type. path names the field in errors.
func For(t reflect.Type, option, path string) (Codec, error) {
	switch option {
	case "":
	case "numeric":
		if !hasTextByAddress(t) {
			return Codec{}, fmt.Errorf("%s: numeric needs a type with MarshalText and UnmarshalText, not %s", path, t)
		}
		return textCodec(t, path, true), nil
	case "jsonb":
		return jsonCodec(t, path)
	case "uuid":
		if !isUUIDArray(t) {
			return Codec{}, fmt.Errorf("%s: the option uuid needs an array of 16 bytes, not %s: use uuid.UUID, or a pointer to it", path, t)
		}
		return uuidCodec(), nil
	case "text":
		w, err := For(t, "", path)
		if w.sortsAsText = true; err == nil && w.SQL != "text" {
			err = fmt.Errorf("%s: the option text needs a text column, but %s is stored as %s: remove the option", path, t, w.SQL)
		}
		return w, err
	case "unsorted":
		w, err := For(t, "", path)
		w.unsorted = true
		return w, err
	default:
		return Codec{}, fmt.Errorf("%s: option %q is unknown: want uuid, numeric or jsonb, text to sort by the stored text, or unsorted", path, option)
	}
	switch {
	case t == timeType:
		return timeCodec(), nil
	case t == uuidType:
		return uuidCodec(), nil
	case hasText(t): // also the standard uuid.UUID: released programs cannot write it to a uuid column
		return textCodec(t, path, isDecimal(t)), nil
	}
	switch t.Kind() {
	case reflect.String:
		return stringCodec(), nil
	case reflect.Bool:
		w := newCodec("bool", "boolean", func(v reflect.Value) (bool, error) { return v.Bool(), nil },
			func(b bool, v reflect.Value) error { v.SetBool(b); return nil })
		w.Key = true
		return w, nil
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64,
		reflect.Uint8, reflect.Uint16, reflect.Uint32:
		return intCodec(), nil
	case reflect.Uint, reflect.Uint64:
		return uint64Codec(), nil
	case reflect.Float32, reflect.Float64:
		return newCodec("double precision", "double precision", func(v reflect.Value) (float64, error) { return v.Float(), nil },
			func(f float64, v reflect.Value) error { v.SetFloat(f); return nil }), nil
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return bytesCodec(), nil
		}
		fallthrough
	case reflect.Struct, reflect.Map, reflect.Array:
		if checkJSON(t, path, false).unsupported != nil {
			if w, ok := ForMethods(t, path); ok {
				return w, nil
			}
		}
		return jsonCodec(t, path)
	}
	return Codec{}, fmt.Errorf("%s: %s cannot be stored in a column: use a concrete type, or give it MarshalText and UnmarshalText", path, t)
}

// ForKey is [For] for a column of a key.
func ForKey(t reflect.Type, option, path string) (Codec, error) {
	w, err := For(t, option, path)
	if !w.Key && option == "" && isUUIDArray(t) { // as in: type OrderID uuid.UUID
		w = uuidCodec()
	}
	if t.Kind() == reflect.String && w.Text && !hasText(t) {
		w.Normalize = normalizeStringKey
	} else if value := w; w.Text {
		w.Normalize = func(v reflect.Value) error {
			if err := value.NewColumn(1).Add(v); err != nil { // the value's Normalize would repair its text
				return err
			}
			return value.Normalize(v)
		}
	}
	w.Nullable = false
	return w, err
}

// normalizeStringKey copies the key, which may be cut from a long text that a build would otherwise keep in memory.
func normalizeStringKey(v reflect.Value) error {
	v.SetString(strings.Clone(v.String()))
	return CheckText(v.String())
}

func stringCodec() Codec {
	w := newCodec("text", "text", func(v reflect.Value) (string, error) { return v.String(), CheckText(v.String()) },
		func(s string, v reflect.Value) error { v.SetString(s); return nil })
	w.Normalize = func(v reflect.Value) error {
		if CheckText(v.String()) != nil {
			v.SetString(safetext.Clean(v.String()))
		}
		return nil
	}
	w.Key, w.Text = true, true
	return w
}

func intCodec() Codec {
	encode := func(v reflect.Value) (int64, error) {
		if v.CanInt() {
			return v.Int(), nil
		}
		return int64(v.Uint()), nil
	}
	w := newCodec("bigint", "bigint", encode, func(n int64, v reflect.Value) error {
		switch {
		case v.CanInt() && !v.OverflowInt(n):
			v.SetInt(n)
		case v.CanUint() && n >= 0 && !v.OverflowUint(uint64(n)):
			v.SetUint(uint64(n))
		default:
			return fmt.Errorf("%d does not fit %s", n, v.Type())
		}
		return nil
	})
	w.Key = true
	return w
}

// uint64Codec returns the codec of uint and uint64. It also works with the bigint columns that an earlier release
// created.
func uint64Codec() Codec {
	w := newCodec("text", "numeric(20)", func(v reflect.Value) (string, error) { return strconv.FormatUint(v.Uint(), 10), nil },
		func(s string, v reflect.Value) error {
			n, err := strconv.ParseUint(s, 10, v.Type().Bits())
			if err != nil {
				return fmt.Errorf("%s does not fit %s", s, v.Type())
			}
			v.SetUint(n)
			return nil
		})
	w.Key, w.FormerSQL = true, "bigint"
	return w
}

func bytesCodec() Codec {
	w := newCodec("bytea", "bytea",
		func(v reflect.Value) ([]byte, error) { return append([]byte{}, v.Bytes()...), nil }, // never nil: that would be NULL
		func(b []byte, v reflect.Value) error { v.SetBytes(b); return nil })
	w.Normalize = func(v reflect.Value) error {
		v.SetBytes(append([]byte{}, v.Bytes()...)) // the bytes may be shared with an event or another row
		return nil
	}
	return w
}

func storedTime(t time.Time) (time.Time, error) {
	t = t.UTC().Truncate(time.Microsecond)
	if year := t.Year(); year < minYear || year > maxYear {
		return t, &unstorable{fmt.Errorf("the year %d lies outside %d to %d, which timestamptz can hold", year, minYear, maxYear), "limit it in the fold"}
	}
	return t, nil
}

func timeCodec() Codec {
	encode := func(v reflect.Value) (time.Time, error) { return storedTime(v.Interface().(time.Time)) }
	w := newCodec("timestamptz", "timestamptz", encode,
		func(t time.Time, v reflect.Value) error { v.Set(reflect.ValueOf(t.UTC())); return nil })
	w.Normalize = func(v reflect.Value) error {
		t, err := encode(v)
		v.Set(reflect.ValueOf(t))
		return err
	}
	w.Key = true
	return w
}

func uuidCodec() Codec {
	w := newCodec("text", "uuid", func(v reflect.Value) (string, error) { return uuid.UUID(v.Bytes()).String(), nil },
		func(s string, v reflect.Value) error {
			id, err := uuid.Parse(s)
			copy(v.Bytes(), id[:])
			return err
		})
	w.Key = true
	return w
}

// ColumnName turns a Go name into a column name: AccountID is account_id, HTTPStatus http_status.
func ColumnName(name string) string {
	runes := []rune(name)
	var b strings.Builder
	for i, r := range runes {
		if unicode.IsUpper(r) && i > 0 {
			before := runes[i-1]
			follows := i+1 < len(runes) && unicode.IsLower(runes[i+1])
			if before != '_' && (!unicode.IsUpper(before) || follows) {
				b.WriteByte('_')
			}
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
