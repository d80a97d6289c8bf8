package aggregate

import (
	"maps"
	"math/big"
	"reflect"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"
	"weak"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

type plainState struct {
	ID    uuid.UUID
	Name  string
	At    time.Time
	Sums  [3]struct{ Cents int64 }
	notes string
}

type nestedState struct {
	Stock map[string][]int
	Total *big.Int // marshals itself
	Owner *struct{ Name string }
}

type listNode struct{ Next *listNode }

type (
	cyclicState struct{ Steps []cyclicStep }
	cyclicStep  struct{ Inner *cyclicInner }
	cyclicInner struct{ Steps []cyclicStep }
	treeState   struct{ Children []treeState }
)

type skippedFieldState struct {
	Stock map[string]int
	Index map[string]int `msgpack:"-"`
	Owner *string        // only a state with pointers depends on the codec
}

type omitEmptyState struct {
	Stock map[string]int `msgpack:",omitempty"`
	Owner *string
}

type aliasedState struct{ Items, Others []*struct{ N int } }

type unexportedFieldState struct {
	Stock map[string]int
	index map[string]*int
}

func (v unexportedFieldState) Len() int { return len(v.index) }

type interfaceState struct{ Value any }

type panickingState struct{ Names []*string }

func (panickingState) MarshalText() ([]byte, error) { panic("not today") }
func (*panickingState) UnmarshalText([]byte) error  { return nil }

func TestInspectType(t *testing.T) {
	t.Parallel()
	for value, want := range map[any][2]bool{ // {hasStrings, plain}
		new(int): {false, true}, new(string): {true, true}, new(time.Time): {false, true}, new(plainState): {true, true},
		new(struct{}): {false, true}, new([4]bool): {false, true}, new([2][2]string): {true, true},
		new([]int): {false, false}, new(map[int]int): {false, false}, new(*int): {false, false}, new(any): {false, false},
		new(func()): {false, false}, new(chan int): {false, false}, new(nestedState): {false, false},
		new([2]struct{ F *int }): {false, false}, new(struct {
			A string
			B []int
		}): {false, false},
	} {
		of := reflect.TypeOf(value).Elem()
		if texts, plain := inspectType(of); texts != want[0] || plain != want[1] {
			t.Errorf("%s: got hasStrings %v, plain %v, want %v", of, texts, plain, want)
		}
	}
}

func stateTypeFor[S any]() stateType { return stateType{reflect.TypeFor[S]()} }

func restored[S any](c stateCopy) (S, error) {
	state, err := c.restore()
	return unbox[S](state), err
}

func typeError[S any]() string {
	if _, err := newStateCopier(stateTypeFor[S]()); err != nil {
		return err.Error()
	}
	return ""
}

// copyError returns why a value of an accepted type cannot be copied.
func copyError[S any](state S) string {
	v, err := newStateCopier(stateTypeFor[S]())
	if err != nil {
		return "type rejected"
	}
	if _, err := v.copy(stateBox{&state}); err != nil {
		return err.Error()
	}
	return ""
}

func TestCopierRejectsLossyStates(t *testing.T) {
	t.Parallel()
	shared, node, inner := &struct{ N int }{1}, &listNode{}, &cyclicInner{}
	node.Next, inner.Steps = node, []cyclicStep{{inner}}
	for name, test := range map[string]struct {
		got   string
		parts []string
	}{
		"tag":        {copyError(skippedFieldState{Index: map[string]int{"a": 1}}), []string{"Index"}},
		"omitempty":  {copyError([]omitEmptyState{{Stock: map[string]int{}}}), []string{"Stock"}},
		"two places": {copyError(aliasedState{[]*struct{ N int }{shared}, []*struct{ N int }{shared}}), []string{"shares memory"}},
		"recursive":  {copyError(*node), []string{"deep"}},
		"loop":       {copyError(cyclicState{inner.Steps}), []string{"deep"}},
		"unexported": {typeError[unexportedFieldState](), []string{"index"}},
		"interface":  {typeError[interfaceState](), []string{"Value"}},
	} {
		for _, part := range test.parts {
			if !strings.Contains(test.got, part) {
				t.Errorf("%s: got error %q, want it to contain %q", name, test.got, part)
			}
		}
	}
	for name, got := range map[string]string{
		"plain": typeError[plainState](), "deep": typeError[nestedState](), "pointer": typeError[*nestedState](), "map": typeError[map[string]int](),
		"itself": typeError[panickingState](), "tree": typeError[treeState](),
		"two pointers": copyError(struct{ Paid, Shipped *time.Time }{new(time.Unix(1, 0).UTC()), new(time.Unix(2, 0).UTC())}),
		"list":         copyError(listNode{&listNode{}}), "unset skipped field": copyError(skippedFieldState{}),
	} {
		if got != "" {
			t.Errorf("%s: got error %s, want none", name, got)
		}
	}
}

func TestStateCopyIsImmutable(t *testing.T) {
	t.Parallel()
	v, err := newStateCopier(stateTypeFor[nestedState]())
	if err != nil {
		t.Fatal(err)
	}
	make := func() nestedState {
		return nestedState{Stock: map[string][]int{"pen": {1, 2}, "none": {}, "nil": nil}, Total: big.NewInt(5), Owner: &struct{ Name string }{"ada"}}
	}
	corrupt := func(d nestedState) {
		d.Stock["pen"][0] = 99
		d.Stock["ink"] = []int{1}
		delete(d.Stock, "none")
		d.Total.SetInt64(7)
		d.Owner.Name = "eve"
	}
	given := make()
	k, err := v.copy(stateBox{&given})
	if err != nil {
		t.Fatal(err)
	}
	corrupt(given)
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			got, err := restored[nestedState](k)
			if err != nil || !reflect.DeepEqual(got, make()) {
				t.Errorf("restored %+v, %v, want the original state", got, err)
			}
			corrupt(got)
		})
	}
	all.Wait()
}

func TestPlainStateIsCopiedByAssignment(t *testing.T) {
	t.Parallel()
	v, err := newStateCopier(stateTypeFor[plainState]())
	if err != nil {
		t.Fatal(err)
	}
	given := plainState{ID: uuid.New(), Name: "ada", At: time.Now(), notes: "unexported fields too"}
	given.Sums[1].Cents = 5
	k, err := v.copy(stateBox{&given})
	if err != nil {
		t.Fatal(err)
	}
	before := given
	given.Sums[1].Cents, given.Name = 9, "eve"
	for range 2 {
		got, err := k.restore()
		if err != nil || unbox[plainState](got) != before {
			t.Errorf("restored %+v, %v, want the original state", unbox[plainState](got), err)
		}
		open[plainState](got).Name = "eve" // as a fold does
	}
}

func TestStateCopySizeIncludesReferencedData(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 10_000)
	size := func(state plainState) int {
		v := &stateCopier{state: stateTypeFor[plainState](), plain: true, hasStrings: true}
		k, err := v.copy(stateBox{&state})
		if err != nil {
			t.Fatal(err)
		}
		return k.size()
	}
	if empty, full := size(plainState{}), size(plainState{Name: long, notes: long}); full-empty != 20_000 || empty < int(reflect.TypeFor[plainState]().Size()) {
		t.Errorf("got sizes %d and %d, want at least the struct's size and a difference of 20,000", empty, full)
	}
	v, err := newStateCopier(stateTypeFor[map[string]string]())
	if err != nil {
		t.Fatal(err)
	}
	k, err := v.copy(stateBox{&map[string]string{"a": long}})
	if err != nil || k.size() < 10_000 || k.size() > 25_000 {
		t.Errorf("got size %d, %v, want 10,000 to 25,000", k.size(), err)
	}
}

func TestStateCopyKeepsNoTextThatAStringWasCutFrom(t *testing.T) {
	t.Parallel()
	checkCutText(t, func(cut string) plainState { return plainState{Name: cut, notes: cut} })
	checkCutText(t, func(cut string) map[string][]string { return map[string][]string{cut: {"", cut}} })
}

func checkCutText[S any](t *testing.T, stateWith func(cut string) S) {
	t.Helper()
	c, err := newStateCopier(stateTypeFor[S]())
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("xy", 20_000)
	text := weak.Make(unsafe.StringData(long))
	k, err := c.copy(stateBox{new(stateWith(long[:80]))})
	if err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	if text.Value() != nil {
		t.Errorf("the copy of a %s keeps the whole text in memory", c.state.goType)
	}
	got, err := k.restore()
	if want := stateWith(strings.Repeat("xy", 40)); err != nil || !reflect.DeepEqual(unbox[S](got), want) {
		t.Errorf("restored %+v, %v, want %+v", unbox[S](got), err, want)
	}
}

func TestPanicsOfMarshallersAreErrors(t *testing.T) {
	t.Parallel()
	v, err := newStateCopier(stateTypeFor[panickingState]())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := v.copy(stateBox{&panickingState{}}); err == nil || !strings.Contains(err.Error(), "not today") {
		t.Errorf("copy: got %v, want the panic as an error", err)
	}
	if _, err := (stateCopy{copier: v, data: []byte{0xc1}}).restore(); err == nil {
		t.Error("restore accepted invalid data")
	}
}

// selfCountingState modifies itself when it is encoded.
type selfCountingState struct{ Encoded int }

func (s *selfCountingState) MarshalJSON() ([]byte, error) {
	s.Encoded++
	return []byte(strconv.Itoa(s.Encoded)), nil
}

func (s *selfCountingState) UnmarshalJSON(data []byte) (err error) {
	s.Encoded, err = strconv.Atoi(string(data))
	return err
}

func TestMarshallerDoesNotReceiveTheOriginalState(t *testing.T) {
	t.Parallel()
	var state selfCountingState
	copied, err := newEncodingCopier(stateTypeFor[selfCountingState](), eventstore.JSON).copy(stateBox{&state})
	if err != nil || string(copied.data) != "1" || state.Encoded != 0 {
		t.Errorf("got %s, %v and the state %+v, want one encoding of a copy", copied.data, err, state)
	}
}

func TestLargeStateIsCopiedWithFewAllocations(t *testing.T) {
	state := map[string]int{}
	for i := range 10_000 {
		state[strconv.Itoa(i)] = i
	}
	c, err := newStateCopier(stateTypeFor[map[string]int]())
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct{ maxFrozen, min, max int }{{1 << 20, 1, 100}, {100_000, 10_000, 100_000}} {
		c.maxFrozen = test.maxFrozen
		var got map[string]int
		allocations := int(testing.AllocsPerRun(2, func() {
			copied, _ := c.copy(stateBox{&state})
			got, err = restored[map[string]int](copied)
		}))
		if err != nil || !maps.Equal(got, state) || allocations < test.min || allocations > test.max {
			t.Errorf("%+v: %d allocations, %d entries, error %v", test, allocations, len(got), err)
		}
	}
}
