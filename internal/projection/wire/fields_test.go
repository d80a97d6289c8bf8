package wire

import (
	"encoding/json"
	"reflect"
	"slices"
	"testing"
	"time"
)

func TestFields(t *testing.T) {
	t.Parallel()
	type base struct{ OK bool }
	type node struct {
		base
		Text     *string `json:"label,omitempty"`
		At       time.Time
		Sums     map[string][]int
		Children []*node
	}
	want := []string{"c: object", "c.ok: boolean", "c.label: string", "c.at: custom", "c.sums.*[]: number", "c.children[]: custom"}
	if got := Fields("c", reflect.TypeFor[node]()); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLostFields(t *testing.T) {
	t.Parallel()
	stored := Fields("c", reflect.TypeFor[[]struct{ Cents int32 }]())
	for _, c := range []struct {
		current any
		lost    bool
	}{
		{[]*struct{ CENTS *int64 }{}, false},
		{[]struct{ Tax, Cents float64 }{}, false},
		{[]json.RawMessage{}, false},
		{[]struct{ Cent json.RawMessage }{}, true},
		{[]struct{ Amount int32 }{}, true},
		{[]struct{ Cents string }{}, true},
		{map[string]struct{ Cents int32 }{}, true},
	} {
		if lost := LostFields(stored, Fields("c", reflect.TypeOf(c.current))); len(lost) > 0 != c.lost {
			t.Errorf("%T: lost %q, want a loss: %t", c.current, lost, c.lost)
		}
	}
}
