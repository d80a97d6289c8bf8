package roundtrip

import (
	"math/big"
	"reflect"
	"strconv"
	"testing"
	"time"
)

type (
	frozenLine struct {
		Name  string
		Sizes [2]int
		At    time.Time
	}
	frozenInner struct{ Tags []string }
	frozenLabel string
	frozenState struct {
		frozenInner
		Names    map[string]string
		Lines    map[frozenLabel]frozenLine
		Nested   map[int]map[string][]int
		Pairs    [2][]byte
		Pointers []*frozenLine
		Set      map[string]struct{}
		Children []frozenState
		Count    int
	}
)

func newFrozenState(depth int) frozenState {
	s := frozenState{
		frozenInner: frozenInner{Tags: []string{"a", "b"}}, Names: map[string]string{}, Count: depth,
		Lines:    map[frozenLabel]frozenLine{"l": {"n", [2]int{1, 2}, time.Unix(5, 0).UTC()}},
		Nested:   map[int]map[string][]int{1: {"some": {1, 2}, "empty": {}, "nil": nil}, 2: {}, 3: nil, 4: {"other": {3}}},
		Pairs:    [2][]byte{{1}, nil},
		Pointers: []*frozenLine{nil, {Name: "p"}}, Set: map[string]struct{}{"s": {}},
	}
	for i := range 50 {
		s.Names[strconv.Itoa(i)] = strconv.Itoa(-i)
	}
	for range depth {
		s.Children = append(s.Children, newFrozenState(depth-1))
	}
	return s
}

func (s *frozenState) spoil() {
	s.Tags[0], s.Nested[1]["some"][0], s.Pairs[0][0], s.Pointers[1].Name = "x", 9, 9, "x"
	clear(s.Names)
	clear(s.Lines)
	clear(s.Set)
	clear(s.Nested[4])
	for i := range s.Children {
		s.Children[i].spoil()
	}
}

func freeze[T any](value T) *Frozen {
	t := reflect.TypeFor[T]()
	return NewFreezer(t, NewVerifier(t, "msgpack")).Freeze(&value)
}

func TestFrozenCopyIsExactAndImmutable(t *testing.T) {
	t.Parallel()
	given := newFrozenState(2)
	frozen := freeze(given)
	given.spoil()
	for range 2 {
		var got frozenState
		frozen.Thaw(&got)
		if !reflect.DeepEqual(got, newFrozenState(2)) {
			t.Fatalf("got %+v, want the original state", got)
		}
		got.spoil()
	}
	var zero frozenState
	if freeze(zero).Thaw(&zero); !reflect.DeepEqual(zero, frozenState{}) {
		t.Errorf("got %+v, want the zero state", zero)
	}
}

func TestFreezerLeavesInexactValuesToTheCodec(t *testing.T) {
	t.Parallel()
	type skipped struct {
		Index []int `msgpack:"-"`
	}
	shared, cycle := []int{1}, make([]frozenState, 1)
	cycle[0].Children = cycle
	for name, frozen := range map[string]*Frozen{
		"shared memory": freeze([][]int{shared, shared}), "cycle": freeze(cycle),
		"time zone": freeze([]time.Time{time.Unix(1, 0).In(time.FixedZone("east", 3600))}),
		"big.Int":   freeze([]big.Int{*big.NewInt(1)}), "skipped field": freeze(skipped{}), "interface": freeze([]any{1}),
	} {
		if frozen != nil {
			t.Errorf("%s: the value was frozen", name)
		}
	}
}
