package wire

import (
	"encoding/json"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/google/uuid"
)

type (
	shouted string
	entry   struct {
		ID     uuid.UUID
		At     time.Time
		Text   string `json:"text,omitempty"`
		Cents  int64  `json:",string"`
		Ratio  float32
		Next   *entry
		Counts map[string][]int
	}
	sparse struct {
		List []int `json:",omitempty"`
	}
	hidden struct {
		Shown  int
		Hidden int `json:"-"`
	}
	embedding struct{ Sparse }
	Sparse    sparse
)

func (s shouted) MarshalText() ([]byte, error) { return []byte(strings.ToUpper(string(s))), nil }

func addressed(value any) reflect.Value {
	v := reflect.New(reflect.TypeOf(value)).Elem()
	v.Set(reflect.ValueOf(value))
	return v
}

func TestStableValuesSurviveJSON(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	last := time.Date(9999, 12, 31, 23, 59, 59, 999_999_999, time.UTC)
	first := time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC)
	stable := []any{
		[]int(nil), []int{}, make([]int, largeLength), []float64{0, 0.1, -1e300, 5e-324}, []time.Time{{}, first, last},
		[]string{"", "<é\u2028\ufffd>"}, map[uuid.UUID]bool{uuid.New(): true}, map[int8]*int{-1: nil, 1: new(2)},
		[]entry{{ID: uuid.New(), At: at, Text: "a", Cents: math.MinInt64, Ratio: 0.1, Next: &entry{Counts: map[string][]int{"a": {1}, "": nil}}}},
		sparse{}, embedding{Sparse{[]int{1}}}, []decimaltest.Decimal(nil),
	}
	for _, value := range stable {
		v := addressed(value)
		w, err := jsonCodec(v.Type(), "")
		if err != nil || !w.IsSmallAndStable(v) {
			t.Errorf("%#v does not count as stable: %v", value, err)
			continue
		}
		back := reflect.New(v.Type()).Elem()
		data, err := encodeJSON(v, false, false)
		if err == nil {
			err = decodeJSON(data, back, true)
		}
		if err != nil || !reflect.DeepEqual(value, back.Interface()) {
			t.Errorf("%#v reads back as %#v: %v", value, back, err)
		}
	}

	cycle := &entry{}
	cycle.Next = cycle
	others := []any{
		make([]int, largeLength+1), []string{strings.Repeat("x", smallDocument)}, []*entry{cycle},
		[]string{"\x00"}, []string{"\xff"}, map[string]int{"\x00": 1}, []shouted{"a"}, map[shouted]int{"a": 1},
		[]float64{math.NaN()}, []float64{math.Inf(1)}, []float64{math.Copysign(0, -1)},
		[]time.Time{time.Now()}, []time.Time{at.In(time.FixedZone("", 0))}, []time.Time{last.Add(1)}, []time.Time{first.Add(-1)},
		sparse{[]int{}}, embedding{Sparse{[]int{}}}, hidden{1, 2}, []*[]int{new([]int)}, []**int{new(*int)},
		[]decimaltest.Decimal{decimaltest.New(150, -2)}, []json.Number{"1e2"}, []json.RawMessage{[]byte("{ }")}, [][1]string{{"\x00"}},
	}
	for i, value := range others {
		v := addressed(value)
		if w, err := jsonCodec(v.Type(), ""); err != nil || w.IsSmallAndStable(v) {
			t.Errorf("value %d, a %T, counts as small and stable: %v", i, value, err)
		}
	}
}

func TestStableDocumentGetsMemoryOfItsOwn(t *testing.T) {
	t.Parallel()
	build := func() []entry { return []entry{{Next: &entry{Counts: map[string][]int{"a": {1}}}}} }
	ofEvent := build()
	row := ofEvent
	v := reflect.ValueOf(&row).Elem()
	w, err := jsonCodec(v.Type(), "")
	if err == nil {
		err = w.NormalizeDocument(&DocNode{}, v, &Pass{})
	}
	if err != nil || !reflect.DeepEqual(row, build()) {
		t.Fatalf("got %+v, %v", row, err)
	}
	row[0].Cents++
	row[0].Next.Cents++
	row[0].Next.Counts["a"][0]++
	row[0].Next.Counts["b"] = nil
	if !reflect.DeepEqual(ofEvent, build()) {
		t.Errorf("a change of the row has changed the event to %+v", ofEvent[0].Next)
	}
}
