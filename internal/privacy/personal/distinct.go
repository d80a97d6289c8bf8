package personal

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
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

// ErasedFor returns what the personal strings of subject read as, once it is forgotten.
func ErasedFor(subject string) string { return WithSuffix(Number(subject)) }

// EncodedFor gives the strings in the stored form of an erased value the suffix of subject.
func EncodedFor(subject string, erased []byte) []byte {
	const fixstr = 0xa0 // MessagePack adds the length of a short string to this
	text := ErasedFor(subject)
	if packed := append([]byte{fixstr | byte(len(Erased))}, Erased...); bytes.Contains(erased, packed) {
		return bytes.ReplaceAll(erased, packed, append([]byte{fixstr | byte(len(text))}, text...))
	}
	return bytes.ReplaceAll(erased, []byte(Erased), []byte(text))
}

// Distinguish replaces each erased value in v by a placeholder that is derived from n, so that the values of different
// subjects do not collide. v must be settable. Distinguish reports whether v had erased values.
func Distinguish(v reflect.Value, n uint64) (changed bool) {
	roundtrip.Edit(v, func(v reflect.Value, _ roundtrip.Path) bool {
		if isErasedLeaf(v) {
			changed = true
			setDistinct(v, n)
		}
		return true
	})
	return changed
}

// DistinguishFields returns a copy of payload in which the erased personal values that pick selects are distinct.
func DistinguishFields(payload any, pick func(field string) (n uint64, ok bool)) any {
	roundtrip.Edit(reflect.ValueOf(&payload).Elem(), func(v reflect.Value, at roundtrip.Path) bool {
		if isErasedLeaf(v) && roleAt(at) == RolePersonal {
			if n, ok := pick(fieldNames(at)); ok {
				setDistinct(v, n)
			}
		}
		return true
	})
	return payload
}

// fieldNames returns a path without its elements, such as ".Guests.Name". It must not change: stored values derive from it.
func fieldNames(path roundtrip.Path) (names string) {
	for _, step := range path {
		if step.Field != nil {
			names += "." + step.Field.Name
		}
	}
	return names
}

var erasedText = regexp.MustCompile(regexp.QuoteMeta(Erased) + "[0-9a-z]{0," + strconv.Itoa(maxSuffix) + "}")

// ReplaceTexts returns a copy of value in whose strings replace has changed each erased text. It returns value itself if
// nothing has changed.
func ReplaceTexts(value any, replace func(erased string) string) any {
	edited, changed := value, false
	roundtrip.Edit(reflect.ValueOf(&edited).Elem(), func(v reflect.Value, _ roundtrip.Path) bool {
		if v.Kind() == reflect.String {
			text := erasedText.ReplaceAllStringFunc(v.String(), replace)
			changed = changed || text != v.String()
			v.SetString(text)
		}
		return !roundtrip.HasScalarElements(v.Type())
	})
	if !changed {
		return value
	}
	return edited
}

func isTime(t reflect.Type) bool { return t == reflect.TypeFor[time.Time]() }

// isErasedLeaf reports whether v holds the value that an erasure leaves behind: see [IsErased] for a string, and otherwise
// the zero value. It returns false for types with fewer than 32 bits, such as bool and int16. They have too few values
// for [Distinguish] to give each subject a different placeholder.
func isErasedLeaf(v reflect.Value) bool {
	switch t := v.Type(); {
	case t.Kind() == reflect.String:
		return IsErased(v.String())
	case v.CanInt(), v.CanUint(), v.CanFloat():
		return t.Bits() >= 32 && v.IsZero()
	case isTime(t):
		return v.Interface().(time.Time).IsZero()
	case roundtrip.IsBytes(t) && t.Kind() == reflect.Slice:
		return v.Len() == 0
	default:
		return roundtrip.IsBytes(t) && t.Len() >= 4 && v.IsZero()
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
