package roundtrip

import (
	"cmp"
	"reflect"
	"sync"
)

// Detail is a property of a value that a program can observe, and that its stored form may lack.
type Detail int

// The details that [Changed] tells apart.
const (
	OtherDetail Detail = iota
	TimeZone
	DecimalScale
	NilOrEmpty
)

// Change is a difference between a value and its decoded copy.
type Change struct {
	// Path leads from the value to the part that differs, as in ".Lines[].At".
	Path   string
	Detail Detail
}

// Changed returns the first difference that a program could observe between value and back, apart from addresses.
func Changed(value, back reflect.Value) (_ Change, changed bool) {
	found := (&comparer{strict: true}).diff(addressable(value), addressable(back))
	if found == nil {
		return Change{}, false
	}
	c := Change{Path: found.path}
	switch found.reason {
	case zoneLost:
		c.Detail = TimeZone
	case scaleLost:
		c.Detail = DecimalScale
	case emptyLost:
		c.Detail = NilOrEmpty
	}
	return c, true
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

// Fields returns the names of the pairs of fields in *value that refer to the same memory. Each pair is sorted, and
// may occur several times.
func (f *Sharing) Fields(value any) (pairs [][2]string) {
	if !f.possible {
		return nil
	}
	s := f.surveys.Get().(*survey)
	defer f.recycle(s)
	s.walk(reflect.ValueOf(value).Elem(), owner{})
	if len(s.overlaps()) == 0 { // also sorts the regions
		return nil
	}
	var outer region
	for _, r := range s.regions {
		if r.from < outer.to {
			a, b := cmp.Or(outer.name(), "an element"), cmp.Or(r.name(), "an element")
			pairs = append(pairs, [2]string{min(a, b), max(a, b)})
		}
		if r.to > outer.to {
			outer = r
		}
	}
	return pairs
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
