package roundtrip

import (
	"cmp"
	"reflect"
	"slices"
	"time"
)

// survey collects the properties of a value that encoded bytes do not carry: time zones and shared memory.
type survey struct {
	zoned   bool
	track   bool // collect regions
	regions []region
	seen    map[visit]bool
}

// region is the memory behind a pointer, slice or map.
type region struct {
	from, to uintptr
	owner
}

// owner is the struct field nearest to a value.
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
	s := &survey{track: track}
	s.walk(reflect.ValueOf(value).Elem(), owner{})
	return s
}

func scalar(k reflect.Kind) bool { return k <= reflect.Complex128 || k == reflect.String }

func (s *survey) walk(v reflect.Value, o owner) {
	switch t := v.Type(); v.Kind() {
	case reflect.Struct:
		if t == timeType {
			s.zoned = s.zoned || pointer[time.Time](v).Location() != time.UTC
		} else if !Immutable(t) && t != bigIntType && t != bigRatType {
			for i := range v.NumField() {
				if !scalar(v.Field(i).Kind()) {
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
		// A slice reaches as far as append can write.
		if v.Kind() == reflect.Array || s.enter(v, uintptr(v.Cap())*t.Elem().Size(), o) {
			for i := range v.Len() {
				s.walk(v.Index(i), o)
			}
		}
	}
}

// enter records a reference, and reports whether its target remains to be walked.
func (s *survey) enter(v reflect.Value, size uintptr, o owner) bool {
	deeper := size > 0 && !scalar(v.Type().Elem().Kind())
	if !s.track || size == 0 {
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
