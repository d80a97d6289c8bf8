package roundtrip

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"strings"
	"time"
	"unicode/utf8"
	"unsafe"
)

var (
	timeType     = reflect.TypeFor[time.Time]()
	locationType = reflect.TypeFor[time.Location]()
	bigIntType   = reflect.TypeFor[big.Int]()
	bigRatType   = reflect.TypeFor[big.Rat]()
	numberType   = reflect.TypeFor[json.Number]()
)

// These texts explain why a field differs after encoding and decoding, and how to fix that.
const (
	valueChanged = "changes when it is encoded and decoded: export the field, give it a unique name in its struct tag (not \"-\"), and check the marshal methods of the enclosing types"
	zoneLost     = "the time zone is not stored: call UTC, and keep the zone's name in another field"
	emptyLost    = "nil and empty are stored alike: remove omitempty, or use nil for empty"
	scaleLost    = "the decimal's scale is not stored: use the Msgpack codec, without omitempty"
	sharedLost   = "shares memory with another part of the state, and would read back as a copy: clone it, or refer to it by ID"
)

// loss is an error that describes a difference between a value and its decoded copy.
type loss struct{ path, reason string }

func (l *loss) Error() string {
	if l.path == "" {
		return "value: " + l.reason
	}
	return "field " + strings.TrimPrefix(l.path, ".") + ": " + l.reason
}

// IsLoss reports whether err itself is an error of this package that names a field. Its text has no part of the value.
func IsLoss(err error) bool {
	_, ok := err.(*loss)
	return ok
}

func (l *loss) prependPath(step string) *loss {
	if l != nil {
		l.path = step + l.path
	}
	return l
}

func (l *loss) err() error {
	if l == nil {
		return nil
	}
	return l
}

func lossUnless(same bool, reason string) *loss {
	if same {
		return nil
	}
	return &loss{reason: reason}
}

// Lost returns an error if back, the decoded copy of value, lacks some of the data in value. It skips types that
// declare one of the methods in trusted, because such types choose their own encoding. Times are equal if they are the
// same instant, nil equals empty, and fields tagged json:"-" are ignored.
func Lost(value, back reflect.Value, trusted Methods) error {
	return (&comparer{trusted: trusted}).diff(addressable(value), addressable(back)).err()
}

// LostInJSON returns an error if encoding/json would silently drop or alter a part of value. It encodes a pointer to
// the value, so marshal methods with pointer receivers apply.
func LostInJSON(value any) error {
	defer func() { _ = recover() }() // ignores a panic in an unmarshal method, which only this check calls
	return (&comparer{trusted: WriteJSON}).diffViaJSON(Copy(reflect.ValueOf(value)).Addr()).err()
}

// HasReplacement reports whether JSON contains U+FFFD, which encoders write in place of invalid UTF-8.
func HasReplacement(data []byte) bool {
	return bytes.Contains(data, []byte(string(utf8.RuneError))) || bytes.Contains(data, []byte(`\ufffd`)) || bytes.Contains(data, []byte(`\uFFFD`))
}

// ReplacesText reports whether the JSON of m, a pointer, has U+FFFD for invalid UTF-8 inside it. It ignores every other
// difference.
func ReplacesText(m any) (replaced bool) {
	defer func() { _ = recover() }() // as in LostInJSON
	const replacement = string(utf8.RuneError)
	data, _ := json.Marshal(m) // the caller has encoded it before
	if !HasReplacement(data) {
		return false
	}
	back := reflect.New(reflect.TypeOf(m).Elem())
	if json.Unmarshal(data, back.Interface()) != nil {
		return true
	}
	c := comparer{each: func(a, b reflect.Value) {
		text := textOf(b)
		cutOff := b.Kind() == reflect.Array && (strings.HasSuffix(text, replacement[:1]) || strings.HasSuffix(text, replacement[:2]))
		replaced = replaced || !utf8.ValidString(textOf(a)) && (cutOff || strings.Contains(text, replacement))
	}}
	c.diff(reflect.ValueOf(m).Elem(), back.Elem())
	return replaced
}

// textOf returns the content of a string or of bytes, or the keys of a map.
func textOf(v reflect.Value) string {
	switch kind := v.Kind(); {
	case kind == reflect.String:
		return v.String()
	case (kind == reflect.Slice || kind == reflect.Array) && v.Type().Elem().Kind() == reflect.Uint8:
		return string(v.Bytes())
	case kind == reflect.Map:
		return fmt.Sprint(v.MapKeys())
	}
	return ""
}

// Difference names the first part of a state in which *a and *b differ, without any value or map key. Unless strict is
// set, it compares as [Lost] does.
func Difference(a, b any, strict bool) (part string, differs bool) {
	switch found := (&comparer{strict: strict}).diff(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem()); {
	case found == nil:
		return "", false
	case found.path == "":
		return "the state", true
	default:
		return "field " + strings.TrimPrefix(found.path, "."), true
	}
}

// comparer compares two addressable values of the same type, field by field.
type comparer struct {
	strict  bool
	trusted Methods
	seen    map[visit]bool // the pairs of references already compared, so that cycles end
	// each, if set, receives every pair of parts that differ, and the comparison goes on.
	each func(a, b reflect.Value)
}

type visit struct {
	a, b unsafe.Pointer
	t    reflect.Type
}

func (c *comparer) diffViaJSON(v reflect.Value) *loss {
	data, err := json.Marshal(v.Interface())
	back := reflect.New(v.Type())
	if err != nil || json.Unmarshal(data, back.Interface()) != nil {
		return nil // the type cannot be encoded and decoded, so there is no copy to compare
	}
	return c.diff(addressable(v), back.Elem())
}

func (c *comparer) diff(a, b reflect.Value) *loss {
	found := c.diffValues(a, b)
	if found != nil && c.each != nil {
		c.each(a, b)
		return nil
	}
	return found
}

func (c *comparer) diffValues(a, b reflect.Value) *loss {
	t := a.Type()
	if t == timeType {
		return c.diffTimes(*pointer[time.Time](a), *pointer[time.Time](b))
	}
	if !c.strict && c.trusts(t) {
		return nil
	}
	switch t.Kind() {
	case reflect.Struct:
		return c.diffStructs(a, b)
	case reflect.Array:
		if c.each != nil && t.Elem().Kind() == reflect.Uint8 { // each needs the whole text
			return lossUnless(a.Equal(b), valueChanged)
		}
		return c.diffElements(a, b)
	case reflect.Slice, reflect.Map:
		switch {
		case a.Len() != b.Len():
			return &loss{reason: valueChanged}
		case a.Len() == 0:
			return lossUnless(!c.strict || a.IsNil() == b.IsNil(), emptyLost)
		case t.Kind() == reflect.Map:
			return c.diffMapEntries(a, b)
		case t.Elem() == reflect.TypeFor[byte]():
			return lossUnless(bytes.Equal(a.Bytes(), b.Bytes()), valueChanged)
		}
		return c.diffElements(a, b)
	case reflect.Pointer:
		if a.IsNil() || b.IsNil() {
			if !c.strict && !a.IsNil() { // a pointer to a null value reads back as nil
				return c.diff(a.Elem(), reflect.New(t.Elem()).Elem())
			}
			return lossUnless(a.IsNil() == b.IsNil(), valueChanged)
		}
		if c.visited(a, b) {
			return nil
		}
		return c.diff(a.Elem(), b.Elem())
	case reflect.Interface:
		switch {
		case a.IsNil():
			return lossUnless(b.IsNil(), valueChanged)
		case c.trusted == WriteJSON:
			return c.diffViaJSON(a.Elem())
		case b.IsNil() || a.Elem().Type() != b.Elem().Type():
			return &loss{reason: "reads back as another type: use a concrete type"}
		}
		return c.diff(addressable(a.Elem()), addressable(b.Elem()))
	case reflect.Float32, reflect.Float64:
		x, y := a.Float(), b.Float()
		return lossUnless(x == y && (!c.strict || math.Signbit(x) == math.Signbit(y)) || math.IsNaN(x) && math.IsNaN(y), valueChanged)
	case reflect.Func:
		return lossUnless(a.Pointer() == b.Pointer(), valueChanged)
	case reflect.String:
		if a.String() != b.String() && !utf8.ValidString(a.String()) {
			return &loss{reason: "the text is not valid UTF-8: convert it, or use []byte"}
		}
	}
	return lossUnless(a.Equal(b), valueChanged)
}

// trusts reports whether t has its own encoding methods, so that its values are not compared.
func (c *comparer) trusts(t reflect.Type) bool {
	var writers Methods
	if c.trusted&UnmarshalJSON != 0 {
		writers |= WriteJSON
	}
	if c.trusted&UnmarshalText != 0 {
		writers |= MarshalText
	}
	if t.Kind() == reflect.Struct && (t.NumField() != 1 || !t.Field(0).Anonymous) {
		return declares(t, c.trusted) && !Promoted(t, writers)
	}
	// t wraps a single value, so its marshal method cannot forget a field. If the method changes the value, for example
	// by rounding, that is intended.
	return t == numberType || declares(t, c.trusted) || declares(t, writers)
}

func (c *comparer) visited(a, b reflect.Value) bool {
	v := visit{a.UnsafePointer(), b.UnsafePointer(), a.Type()}
	if v.a == v.b || c.seen[v] {
		return true
	}
	if c.seen == nil {
		c.seen = map[visit]bool{}
	}
	c.seen[v] = true
	return false
}

func (c *comparer) diffTimes(a, b time.Time) *loss {
	_, x := a.Zone()
	_, y := b.Zone()
	if !a.Equal(b) && x%60 == 0 {
		return &loss{reason: valueChanged}
	}
	return lossUnless(a.Equal(b) && (!c.strict || x == y && a.Location().String() == b.Location().String()), zoneLost)
}

func (c *comparer) diffStructs(a, b reflect.Value) *loss {
	t := a.Type()
	// These types have several representations of one value.
	switch {
	case t == bigIntType:
		return lossUnless(pointer[big.Int](a).Cmp(pointer[big.Int](b)) == 0, valueChanged)
	case t == bigRatType:
		return lossUnless(pointer[big.Rat](a).Cmp(pointer[big.Rat](b)) == 0, valueChanged)
	case t == locationType:
		return lossUnless(pointer[time.Location](a).String() == pointer[time.Location](b).String(), zoneLost)
	case t.PkgPath() == shopspringPath:
		type decimal interface {
			Coefficient() *big.Int
			Exponent() int32
		}
		if x, ok := a.Interface().(decimal); ok {
			y := b.Interface().(decimal)
			return lossUnless(x.Exponent() == y.Exponent() && x.Coefficient().Cmp(y.Coefficient()) == 0, scaleLost)
		}
	}
	for i := range t.NumField() {
		found := c.diff(field(a, i), field(b, i))
		if found == nil || !c.strict && JSONFieldOf(t.Field(i)).Skipped {
			continue
		}
		if Promoted(t, c.trusted) && !t.Field(i).Anonymous {
			found.reason = "is hidden by the marshal methods of an embedded type: give the embedded type a field name"
		}
		return found.prependPath("." + t.Field(i).Name)
	}
	return nil
}

func (c *comparer) diffElements(a, b reflect.Value) *loss {
	for i := range a.Len() {
		if found := c.diff(a.Index(i), b.Index(i)); found != nil {
			return found.prependPath("[]")
		}
	}
	return nil
}

func (c *comparer) diffMapEntries(a, b reflect.Value) *loss {
	if c.visited(a, b) {
		return nil
	}
	t := a.Type()
	key, x, y := reflect.New(t.Key()).Elem(), reflect.New(t.Elem()).Elem(), reflect.New(t.Elem()).Elem()
	for entry := a.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		other := b.MapIndex(key)
		if !other.IsValid() {
			if Has(t.Key(), c.trusted) {
				continue // the key's marshal method may have normalized the key
			}
			return &loss{reason: "a map key does not read back as it was: use integers or valid UTF-8"}
		}
		x.SetIterValue(entry)
		y.Set(other)
		if found := c.diff(x, y); found != nil {
			return found.prependPath("[]")
		}
	}
	return nil
}

func pointer[T any](v reflect.Value) *T { return (*T)(unsafe.Pointer(v.UnsafeAddr())) }

// field returns field i of an addressable struct, readable even when it is unexported.
func field(v reflect.Value, i int) reflect.Value {
	f := v.Field(i)
	if f.CanInterface() {
		return f
	}
	return reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem()
}

func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	return Copy(v)
}

// Copy returns an addressable shallow copy of v.
func Copy(v reflect.Value) reflect.Value {
	c := reflect.New(v.Type()).Elem()
	c.Set(v)
	return c
}
