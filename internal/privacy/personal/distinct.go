package personal

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"reflect"
	"strconv"
	"strings"
	"time"
)

// maxSuffix is the length of the largest uint64 in base 36.
const maxSuffix = 13

// IsErased reports whether text is [Erased], with or without the suffix of [Distinguish].
func IsErased(text string) bool {
	suffix, found := strings.CutPrefix(text, Erased)
	return found && len(suffix) <= maxSuffix && strings.Trim(suffix, "0123456789abcdefghijklmnopqrstuvwxyz") == ""
}

// Number derives the argument of [Distinguish] from a text. It must not change: read models store the results.
func Number(text string) uint64 {
	sum := sha256.Sum256([]byte(text))
	return binary.BigEndian.Uint64(sum[:])
}

// WithSuffix returns [Erased] followed by n in base 36.
func WithSuffix(n uint64) string { return Erased + strconv.FormatUint(n, 36) }

// Distinguish replaces each erased value in v by a placeholder that is derived from n, so that the values of different
// subjects do not collide. v must be settable. Distinguish reports whether v had erased values.
func Distinguish(v reflect.Value, n uint64) (changed bool) {
	editValues(v, func(v reflect.Value, _ string, _ Role) {
		if isErasedLeaf(v) {
			changed = true
			setDistinct(v, n)
		}
	})
	return changed
}

// DistinguishFields returns a copy of payload in which the erased personal values that pick selects are distinct.
func DistinguishFields(payload any, pick func(field string) (n uint64, ok bool)) any {
	editValues(reflect.ValueOf(&payload).Elem(), func(v reflect.Value, field string, role Role) {
		if role == RolePersonal && isErasedLeaf(v) {
			if n, ok := pick(field); ok {
				setDistinct(v, n)
			}
		}
	})
	return payload
}

// DistinguishTexts returns a copy of value in which [Erased] has a suffix in the strings that pick selects. It returns
// value itself if there are none.
func DistinguishTexts(value any, pick func() (n uint64, ok bool)) any {
	edited, changed := value, false
	editValues(reflect.ValueOf(&edited).Elem(), func(v reflect.Value, _ string, _ Role) {
		if v.Kind() == reflect.String && strings.Contains(v.String(), Erased) {
			if n, ok := pick(); ok {
				changed = true
				v.SetString(strings.ReplaceAll(v.String(), Erased, WithSuffix(n)))
			}
		}
	})
	if !changed {
		return value
	}
	return edited
}

func isBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}

func isTime(t reflect.Type) bool { return t == reflect.TypeFor[time.Time]() }

// isErasedLeaf reports whether v holds the value that an erasure leaves behind: [Erased] for a string, and otherwise
// the zero value. It returns false for types with fewer than 32 bits, such as bool and int16. They have too few values
// for [Distinguish] to give each subject a different placeholder.
func isErasedLeaf(v reflect.Value) bool {
	switch t := v.Type(); {
	case t.Kind() == reflect.String:
		return v.String() == Erased
	case v.CanInt(), v.CanUint(), v.CanFloat():
		return t.Bits() >= 32 && v.IsZero()
	case isTime(t):
		return v.Interface().(time.Time).IsZero()
	case isBytes(t) && t.Kind() == reflect.Slice:
		return v.Len() == 0
	default:
		return isBytes(t) && t.Len() >= 4 && v.IsZero()
	}
}

// setDistinct sets v to the placeholder for n. It prefers values that real data is unlikely to have: negative numbers,
// and times before the year 1000.
func setDistinct(v reflect.Value, n uint64) {
	const days, microsPerDay = 360_000, 24 * 60 * 60 * 1_000_000
	switch t := v.Type(); {
	case t.Kind() == reflect.String:
		v.SetString(WithSuffix(n))
	case v.CanInt():
		v.SetInt(-1 - int64(n%(1<<(t.Bits()-1))))
	case v.CanUint():
		v.SetUint(1 + n%(1<<(t.Bits()-1)-1)) // fits the signed column of the same width
	case v.CanFloat():
		v.SetFloat(-1 - float64(n%(1<<53)))
	case isTime(t):
		v.Set(reflect.ValueOf(time.Time{}.AddDate(0, 0, 1+int(n%days)).Add(time.Duration(n/days%microsPerDay) * time.Microsecond)))
	case t.Kind() == reflect.Slice:
		v.SetBytes([]byte(strconv.Quote(WithSuffix(n)))) // also valid as json.RawMessage
	default:
		for i := v.Len() - 1; i >= 0; i, n = i-1, n>>8 {
			v.Index(i).SetUint(n & 0xff)
		}
	}
}

// editValues is like [walkValues], but lets visit change the values. root must be settable. Memory that root refers to
// is copied before it is visited, so shared values do not change.
func editValues(root reflect.Value, visit func(v reflect.Value, field string, role Role)) {
	budget := 10_000
	var walk func(reflect.Value, string, Role)
	copyOf := func(v reflect.Value, field string, role Role) reflect.Value {
		own := reflect.New(v.Type()).Elem()
		own.Set(v)
		walk(own, field, role)
		return own
	}
	walk = func(v reflect.Value, field string, role Role) {
		if budget--; budget < 0 {
			return
		}
		switch kind := v.Kind(); {
		case kind == reflect.Struct && !isTime(v.Type()):
			for f, value := range v.Fields() {
				if f.IsExported() || f.Anonymous {
					walk(value, field+"."+f.Name, cmp.Or(role, roleOf(f)))
				}
			}
		case !v.CanSet(): // embedded and unexported
		case isBytes(v.Type()):
			visit(v, field, role)
		case kind == reflect.Pointer && !v.IsNil():
			v.Set(copyOf(v.Elem(), field, role).Addr())
		case kind == reflect.Interface && !v.IsNil():
			v.Set(copyOf(v.Elem(), field, role))
		case kind == reflect.Map && !v.IsNil():
			own := reflect.MakeMapWithSize(v.Type(), v.Len())
			for key, elem := range v.Seq2() {
				own.SetMapIndex(key, copyOf(elem, field, role))
			}
			v.Set(own)
		case kind == reflect.Slice && !v.IsNil():
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
			fallthrough
		case kind == reflect.Array:
			for i := range v.Len() {
				walk(v.Index(i), field, role)
			}
		default:
			visit(v, field, role)
		}
	}
	walk(root, "", "")
}

// HasErased reports whether an envelope decodes to erased values. It decrypts nothing.
func HasErased(data []byte) bool {
	var e envelope
	if !e.parse(data) {
		return false
	}
	if !e.sealed() {
		return bytes.Contains(e.secrets.rest, []byte(Erased))
	}
	for range e.count {
		subject, _ := e.next()
		if key, err := use(e.keys(), func(s Source) (Key, error) { return s.ReadKey(subject, true) }); key == nil && err == nil {
			return true
		}
	}
	return false
}
