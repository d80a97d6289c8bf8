package roundtrip

import (
	"cmp"
	"reflect"
	"sync"
)

// Changed reports whether a program could observe a difference between value and back, apart from addresses.
func Changed(value, back reflect.Value) bool {
	return (&comparer{strict: true}).diff(addressable(value), addressable(back)) != nil
}

// Sharing finds shared memory in values of one type. It is safe for concurrent use.
type Sharing struct {
	possible bool
	surveys  sync.Pool
}

// NewSharing returns a Sharing for values of type t.
func NewSharing(t reflect.Type) *Sharing {
	return &Sharing{
		possible: NewVerifier(t, "json").mayShareMemory,
		surveys:  sync.Pool{New: func() any { return &survey{trackRegions: true} }},
	}
}

// Find names a field of *value that refers to the same memory as another part of it.
func (f *Sharing) Find(value any) (field string, found bool) {
	if !f.possible {
		return "", false
	}
	s := f.surveys.Get().(*survey)
	defer f.recycle(s)
	s.walk(reflect.ValueOf(value).Elem(), owner{})
	shared := s.overlaps()
	if len(shared) == 0 {
		return "", false
	}
	return cmp.Or(shared[0].name(), "an element"), true
}

func (f *Sharing) recycle(s *survey) {
	const maxRegions = 256 // clearing a larger map would slow the next survey
	if len(s.regions) <= maxRegions {
		s.regions = s.regions[:0]
		clear(s.seen)
		f.surveys.Put(s)
	}
}

// CopiedByAssignment reports whether assignment makes an independent copy of every value of type t.
func CopiedByAssignment(t reflect.Type) bool {
	leaf, _ := isLeaf(t)
	return leaf
}
