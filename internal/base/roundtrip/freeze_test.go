package roundtrip

import (
	"math/big"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"
	"unique"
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
	f := NewPointerFreezer(t, NewVerifier(t, "msgpack"))
	if f == nil {
		return nil
	}
	frozen, _ := f.Freeze(&value)
	return frozen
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
		"time zone":     freeze([]time.Time{time.Unix(1, 0).In(time.FixedZone("east", 3600))}),
		"skipped field": freeze(skipped{}), "interface": freeze([]any{1}),
	} {
		if frozen != nil {
			t.Errorf("%s: the value was frozen", name)
		}
	}
}

func thawed[T any](t *testing.T, value T) (copied T, size int) {
	t.Helper()
	f, err := NewFreezer(reflect.TypeFor[T]())
	if err != nil {
		t.Fatal(err)
	}
	frozen, err := f.Freeze(&value)
	if err != nil {
		t.Fatal(err)
	}
	frozen.Thaw(&copied)
	return copied, frozen.Size()
}

func TestFreezerKeepsTheIdentityOfImmutableValues(t *testing.T) {
	t.Parallel()
	type immutable struct {
		at      time.Time
		zone    *time.Location
		address netip.Addr
		name    unique.Handle[string]
	}
	want := immutable{time.Now(), time.FixedZone("east", 3600), netip.IPv6Loopback(), unique.Make("EUR")}
	if got, _ := thawed(t, map[int]immutable{1: want}); got[1] != want {
		t.Errorf("got %v, want %v", got[1], want)
	}
}

func TestFreezerCopiesCyclesAndBigNumbers(t *testing.T) {
	t.Parallel()
	type tree map[int]tree
	cycle := tree{}
	cycle[0] = cycle
	got, _ := thawed(t, cycle)
	got[1] = nil
	if len(got[0]) != 2 || len(cycle) != 1 {
		t.Errorf("the copy contains a map of %d entries and the original has %d, want 2 and 1", len(got[0]), len(cycle))
	}
	numbers := []big.Int{*big.NewInt(5)}
	copied, _ := thawed(t, numbers)
	numbers[0].SetInt64(6)
	if copied[0].Int64() != 5 {
		t.Errorf("got %v, want 5", &copied[0])
	}
}

func TestFrozenSizeIncludesSpareCapacityAndZones(t *testing.T) {
	t.Parallel()
	if _, size := thawed(t, make([]byte, 0, 10_000)); size < 10_000 {
		t.Errorf("got %d bytes, want at least the capacity", size)
	}
	times := make([]time.Time, 100)
	_, inUTC := thawed(t, times)
	for i := range times {
		times[i] = times[i].In(time.FixedZone("east", 3600))
	}
	if _, zoned := thawed(t, times); zoned < inUTC+100*int(locationType.Size()) {
		t.Errorf("got %d bytes with 100 zones and %d without, want each zone to count", zoned, inUTC)
	}
}

func TestFreezerNamesTheFieldThatItCannotCopy(t *testing.T) {
	t.Parallel()
	for want, value := range map[string]any{
		"field Lines[].Currency: is a pointer": struct{ Lines []struct{ Currency *string } }{},
		"field Sums[key]: is a pointer":        struct{ Sums map[*string]int }{},
		"field Last: is an interface":          struct{ Last error }{},
		"field Next: is an interface, a func":  struct{ Next func() }{},
	} {
		if _, err := NewFreezer(reflect.TypeOf(value)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
