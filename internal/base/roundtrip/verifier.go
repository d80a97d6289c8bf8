// Package roundtrip finds the data that a value loses when it is encoded and decoded.
//
// [Verifier] is strict. It is used for snapshots and caches, which can be skipped if the decoded copy is not exact.
// [Lost] is lenient. It is used for values that must be stored, and accepts losses that a type's own marshal methods or
// struct tags cause on purpose.
//
// Errors name the field and a remedy. They never contain a value or a map key.
package roundtrip

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Verifier checks that values of one type are unchanged after they are encoded and decoded. It is safe for concurrent
// use.
type Verifier struct {
	needsDecoding  bool // a value must be decoded to find out whether its copy is exact
	hasTimes       bool // the type contains a time.Time, whose zone can be lost
	mayShareMemory bool // two pointers, slices or maps in a value can share memory
	shape          string
}

// NewVerifier returns a verifier for values of type t. tag is the struct tag that the codec reads, "msgpack" or "json",
// or empty if the codec is not a built-in one. The codec must be able to encode t.
func NewVerifier(t reflect.Type, tag string) Verifier {
	hash := sha256.New()
	a := analysis{tag: tag, text: hash, inside: map[reflect.Type]bool{}, targets: map[[2]reflect.Type]bool{}}
	a.needsDecoding = tag == ""
	a.visit(t, false)
	a.mayShareMemory = a.mayShareMemory || a.interior && len(a.targets) > 1
	a.shape = fmt.Sprintf("%x", hash.Sum(nil)[:8])
	return a.Verifier
}

// Exact reports whether the codec copies every value of the type exactly.
func (v Verifier) Exact() bool { return !v.needsDecoding && !v.hasTimes && !v.mayShareMemory }

// Shape returns a hash of the names, types and tags of all fields of the type, including fields that the codec skips.
func (v Verifier) Shape() string { return v.shape }

// Verify returns an error if *value differs observably from its encoded copy. decode returns a pointer to the copy. It
// is called only if inspecting the value does not prove that the copy is exact.
func (v Verifier) Verify(value any, decode func() (any, error)) error {
	if v.provesExact(value) {
		return nil
	}
	back, err := decode()
	if err != nil {
		return err
	}
	return v.Compare(value, back)
}

// provesExact reports whether inspecting *value proves that its encoded copy is exact.
func (v Verifier) provesExact(value any) bool {
	if v.Exact() || v.needsDecoding {
		return v.Exact()
	}
	s := surveyOf(value, v.mayShareMemory)
	return !s.hasTimeZone && len(s.overlaps()) == 0
}

// Compare returns an error if *value and *back differ in more than addresses and slice capacities.
func (v Verifier) Compare(value, back any) error {
	found := (&comparer{strict: true}).diff(reflect.ValueOf(value).Elem(), reflect.ValueOf(back).Elem())
	if found != nil || !v.mayShareMemory {
		return found.err()
	}
	// A type's own unmarshal method may restore the sharing.
	if shared := surveyOf(value, true).overlaps(); len(shared) > 0 && len(shared) != len(surveyOf(back, true).overlaps()) {
		return &loss{path: shared[0].name(), reason: sharedLost}
	}
	return nil
}

// analysis walks a type for NewVerifier.
type analysis struct {
	Verifier
	tag      string
	text     io.Writer
	inside   map[reflect.Type]bool
	targets  map[[2]reflect.Type]bool // the key and element types of the pointers, slices and maps seen
	interior bool                     // a pointer or slice may point into the middle of another value
}

// visit analyses t. repeated is set if t is inside a slice, array or map.
func (a *analysis) visit(t reflect.Type, repeated bool) {
	fmt.Fprintf(a.text, "%s:%s;", t, t.Kind())
	if Immutable(t) || t == bigIntType || t == bigRatType {
		a.hasTimes = a.hasTimes || t == timeType
		a.needsDecoding = a.needsDecoding || a.tag == "json" && t.PkgPath() == shopspringPath
		return
	}
	if inside, seen := a.inside[t]; inside || seen && a.mayShareMemory {
		a.mayShareMemory = true
		return
	}
	a.inside[t] = true
	defer func() { a.inside[t] = false }()
	a.needsDecoding = a.needsDecoding || Has(t, ^Scan) || t == numberType
	switch t.Kind() {
	case reflect.Interface:
		a.needsDecoding, a.mayShareMemory = true, true
	case reflect.Array:
		a.interior = true
		a.visit(t.Elem(), true)
	case reflect.Pointer, reflect.Slice, reflect.Map:
		target := [2]reflect.Type{nil, t.Elem()}
		if t.Kind() == reflect.Map {
			target[0] = t.Key()
			a.visit(t.Key(), true)
			a.needsDecoding = a.needsDecoding || t.Key().Kind() == reflect.Struct // a pointer in the key would be compared by address
		}
		a.mayShareMemory = a.mayShareMemory || repeated || a.targets[target]
		a.targets[target] = true
		a.interior = a.interior || t.Kind() == reflect.Pointer
		a.visit(t.Elem(), repeated || t.Kind() != reflect.Pointer)
	case reflect.Struct:
		for f := range t.Fields() {
			fmt.Fprintf(a.text, "%s %q ", f.Name, f.Tag)
			tag := f.Tag.Get(a.tag)
			a.needsDecoding = a.needsDecoding || tag == "-" || strings.Contains(tag, "omit") && !omitsOnlyZero(f.Type)
			a.visit(f.Type, repeated)
		}
	}
}

// omitsOnlyZero reports whether omitempty and omitzero drop nothing but the zero value of t.
func omitsOnlyZero(t reflect.Type) bool {
	zeroer := reflect.TypeFor[interface{ IsZero() bool }]()
	return (t.Kind() <= reflect.Uint64 || t.Kind() == reflect.String) && !reflect.PointerTo(t).Implements(zeroer)
}

// survey collects the properties of a value that encoding loses: time zones and shared memory.
type survey struct {
	hasTimeZone  bool
	trackRegions bool // whether to fill regions
	regions      []region
	seen         map[visit]bool
}

// region is the memory behind a pointer, slice or map.
type region struct {
	from, to uintptr
	owner
}

// owner identifies the innermost struct field that contains a value. Errors use its name.
type owner struct {
	in    reflect.Type
	field int
}

func (o owner) name() string {
	if o.in == nil {
		return ""
	}
	return o.in.Field(o.field).Name
}

func surveyOf(value any, track bool) *survey {
	s := &survey{trackRegions: track}
	s.walk(reflect.ValueOf(value).Elem(), owner{})
	return s
}

func isScalar(k reflect.Kind) bool { return k <= reflect.Complex128 || k == reflect.String }

func (s *survey) walk(v reflect.Value, o owner) {
	switch t := v.Type(); v.Kind() {
	case reflect.Struct:
		if t == timeType {
			s.hasTimeZone = s.hasTimeZone || pointer[time.Time](v).Location() != time.UTC
		} else if !Immutable(t) && t != bigIntType && t != bigRatType {
			for i := range v.NumField() {
				if !isScalar(v.Field(i).Kind()) {
					s.walk(field(v, i), owner{t, i})
				}
			}
		}
	case reflect.Interface:
		if !v.IsNil() {
			s.walk(addressable(v.Elem()), o)
		}
	case reflect.Pointer:
		if !v.IsNil() && t.Elem() != locationType && s.enter(v, t.Elem().Size(), o) {
			s.walk(v.Elem(), o)
		}
	case reflect.Map:
		if !v.IsNil() && s.enter(v, 1, o) {
			elem := reflect.New(t.Elem()).Elem()
			for entry := v.MapRange(); entry.Next(); {
				elem.SetIterValue(entry)
				s.walk(elem, o)
			}
		}
	case reflect.Slice, reflect.Array:
		// The region of a slice includes its spare capacity, because append can write there.
		if v.Kind() == reflect.Array || s.enter(v, uintptr(v.Cap())*t.Elem().Size(), o) {
			for i := range v.Len() {
				s.walk(v.Index(i), o)
			}
		}
	}
}

// enter records the memory that the pointer, slice or map v refers to. It reports whether that memory still has to be
// walked.
func (s *survey) enter(v reflect.Value, size uintptr, o owner) bool {
	deeper := size > 0 && !isScalar(v.Type().Elem().Kind())
	if !s.trackRegions || size == 0 {
		return deeper
	}
	s.regions = append(s.regions, region{v.Pointer(), v.Pointer() + size, o})
	at := visit{a: v.UnsafePointer(), t: v.Type()}
	if !deeper || s.seen[at] {
		return false
	}
	if s.seen == nil {
		s.seen = map[visit]bool{}
	}
	s.seen[at] = true
	return true
}

// overlaps returns the regions that share memory with an earlier one.
func (s *survey) overlaps() (found []region) {
	slices.SortFunc(s.regions, func(a, b region) int { return cmp.Compare(a.from, b.from) })
	var end uintptr
	for _, r := range s.regions {
		if r.from < end {
			found = append(found, r)
		}
		end = max(end, r.to)
	}
	return found
}
