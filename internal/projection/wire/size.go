package wire

import (
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

// HeapSize estimates the memory that v refers to, without v itself.
func HeapSize(v reflect.Value) int { return new(sizer).of(v) }

// Compact is [HeapSize] for a row that stays in memory. It first copies each string of v, because one that was cut from a
// longer text keeps all of that alive. v must be settable, and share no memory that another goroutine reads.
func Compact(v reflect.Value) int { return (&sizer{copies: true}).of(v) }

// sizer remembers the memory that it has counted. Most rows refer to so little that they need no map.
type sizer struct {
	first  [4]unsafe.Pointer
	seen   map[unsafe.Pointer]bool
	copies bool
	copied int // the number of strings
}

func (s *sizer) of(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.String:
		if s.copies && v.CanSet() {
			v.SetString(strings.Clone(v.String()))
			s.copied++
		}
		return v.Len()
	case reflect.Struct:
		if v.Type() == timeType { // times share their zones
			return 0
		}
		for i := range v.NumField() {
			n += s.of(v.Field(i))
		}
	case reflect.Interface:
		return s.of(v.Elem())
	case reflect.Pointer:
		if s.enter(v) {
			return int(v.Type().Elem().Size()) + s.of(v.Elem())
		}
	case reflect.Slice:
		if s.enter(v) {
			return v.Cap()*int(v.Type().Elem().Size()) + s.elements(v.Slice(0, v.Cap()))
		}
	case reflect.Array:
		return s.elements(v)
	case reflect.Map:
		if s.enter(v) {
			return max(2*v.Len(), 8)*int(v.Type().Key().Size()+v.Type().Elem().Size()) + s.entries(v)
		}
	}
	return n
}

func (s *sizer) entries(v reflect.Value) (n int) {
	if !s.copies || !v.CanSet() {
		for key, elem := range v.Seq2() {
			n += s.of(key) + s.of(elem)
		}
		return n
	}
	key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
	for entry := v.MapRange(); entry.Next(); {
		key.SetIterKey(entry)
		elem.SetIterValue(entry)
		before := s.copied
		n += s.of(key) + s.of(elem)
		if s.copied > before {
			v.SetMapIndex(key, elem) // this replaces the stored key too
		}
	}
	return n
}

func (s *sizer) elements(v reflect.Value) (n int) {
	if v.Type().Elem().Kind() > reflect.Complex128 { // bools and numbers hold no pointers
		for i := range v.Len() {
			n += s.of(v.Index(i))
		}
	}
	return n
}

// enter reports whether v refers to memory that has not been counted yet, and marks that memory as counted. The check
// is needed because a type with its own marshal methods may contain cycles.
func (s *sizer) enter(v reflect.Value) bool {
	if v.IsNil() || slices.Contains(s.first[:], v.UnsafePointer()) || s.seen[v.UnsafePointer()] {
		return false
	}
	if free := slices.Index(s.first[:], nil); free >= 0 {
		s.first[free] = v.UnsafePointer()
		return true
	}
	if s.seen == nil {
		s.seen = map[unsafe.Pointer]bool{}
	}
	s.seen[v.UnsafePointer()] = true
	return true
}
