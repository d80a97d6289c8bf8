package roundtrip

import (
	"math/big"
	"reflect"
	"testing"
	"time"
)

func TestDetachSharesNoMemory(t *testing.T) {
	type line struct {
		Tags   map[string][]int
		Note   *string
		Extra  any
		At     time.Time
		Pair   [1][]byte
		hidden int
	}
	value := func() []*line {
		return []*line{nil, {Tags: map[string][]int{"a": {1}, "b": {}}, Note: new("x"), Extra: map[string]any{"n": []byte{1}}, At: time.Unix(1, 0), Pair: [1][]byte{{1}}, hidden: 7}}
	}
	original := value()
	copied, ok := Detach(original)
	l := original[1]
	l.Tags["a"][0], l.Tags["c"], *l.Note, l.Extra.(map[string]any)["n"].([]byte)[0], l.Pair[0][0], original[0] = 2, nil, "y", 2, 2, l
	if !ok || !reflect.DeepEqual(copied, value()) {
		t.Errorf("got %+v, %t, want the value from before the changes", copied, ok)
	}
}

func TestDetachReportsWhatItCannotCopy(t *testing.T) {
	type ring struct{ Next, Previous *ring }
	circle := &ring{}
	circle.Next, circle.Previous = circle, circle
	for _, value := range []any{big.NewInt(7), circle, new(func() {})} {
		if got, ok := Detach(value); ok || got != value {
			t.Errorf("%T: got %t, want the value itself and false", value, ok)
		}
	}
}
