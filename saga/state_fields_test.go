package saga_test

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

type nestedState[T any] struct {
	At   time.Time
	One  *T
	List []T
	Map  map[int]T
}

// rewriteAs loads and stores a state as code with the type S does.
func rewriteAs[S any](t *testing.T, data []byte) ([]byte, error) {
	chain, err := stored.NewChain(reflect.TypeFor[S](), eventstore.Msgpack, nil)
	livetest.Check(t, err)
	state, unknown, err := stored.DecodeState(chain, stored.ContentType(chain), data)
	if err != nil {
		return nil, err
	}
	return stored.EncodeState(chain, state, unknown)
}

func TestStateIsRewrittenWholeOrRefused(t *testing.T) {
	type nested = nestedState[bonusState]
	type omitted struct {
		Sum int `msgpack:",omitempty"`
	}
	type aliased struct {
		Amount int `msgpack:"Amount,alias:Cents"`
	}
	older := rewriteAs[nestedState[amountState]]
	for name, c := range map[string]struct {
		state   any
		rewrite func(*testing.T, []byte) ([]byte, error)
		refused bool
	}{
		"added in a struct":     {nested{One: &bonusState{1, 2}, Map: map[int]bonusState{}}, older, false},
		"added beside an alias": {bonusState{1, 2}, rewriteAs[aliased], false},
		"zero added in a slice": {nested{List: []bonusState{{1, 0}}}, older, false},
		"added in a slice":      {nested{List: []bonusState{{1, 0}, {1, 2}}}, older, true},
		"added in a map":        {nested{Map: map[int]bonusState{1: {1, 2}}}, older, true},
		"renamed in a struct":   {nestedState[sumState]{One: &sumState{1}}, older, true},
		"zero renamed in a map": {nestedState[sumState]{Map: map[int]sumState{1: {}}}, older, true},
		"renamed to omitempty":  {amountState{1}, rewriteAs[omitted], true},
		"moved into a struct":   {amountState{1}, older, true},
	} {
		t.Run(name, func(t *testing.T) {
			data, err := eventstore.Msgpack.Marshal(c.state)
			livetest.Check(t, err)
			data, err = c.rewrite(t, data)
			if _, refused := errors.AsType[*stored.MisreadError](err); refused != c.refused {
				t.Fatalf("error %v, want refused: %v", err, c.refused)
			} else if refused {
				return
			}
			back := reflect.New(reflect.TypeOf(c.state))
			livetest.Check(t, eventstore.Msgpack.Unmarshal(data, back.Interface()))
			if !reflect.DeepEqual(back.Elem().Interface(), c.state) {
				t.Errorf("%+v became %+v", c.state, back.Elem())
			}
		})
	}
}

type optionalState[T any] struct {
	Amount int
	Extra  T `msgpack:",omitempty"`
}

func TestOmittedStateFieldSuggestsARenameIfTheValueFits(t *testing.T) {
	data, err := eventstore.Msgpack.Marshal(bonusState{1, 2})
	livetest.Check(t, err)
	for name, c := range map[string]struct {
		rewrite func(*testing.T, []byte) ([]byte, error)
		want    stored.Evidence
	}{
		"omitted, of another type": {rewriteAs[optionalState[string]], stored.Weak},
		"omitted, of its type":     {rewriteAs[optionalState[int]], stored.Strong},
		"always written":           {rewriteAs[sumState], stored.Strong},
	} {
		if _, err := c.rewrite(t, data); stored.EvidenceOf(err) != c.want {
			t.Errorf("%s: evidence %d, want %d: %v", name, stored.EvidenceOf(err), c.want, err)
		}
	}
}

func FuzzStateRewrite(f *testing.F) {
	seed, err := eventstore.Msgpack.Marshal(nestedState[bonusState]{One: &bonusState{1, 2}, List: []bonusState{{}}, Map: map[int]bonusState{1: {}}})
	livetest.Check(f, err)
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		rewritten, err := rewriteAs[nestedState[amountState]](t, data)
		if err != nil {
			return
		}
		var before, after nestedState[amountState]
		livetest.Check(t, errors.Join(eventstore.Msgpack.Unmarshal(data, &before), eventstore.Msgpack.Unmarshal(rewritten, &after)))
		if !reflect.DeepEqual(before, after) {
			t.Errorf("%+v became %+v", before, after)
		}
	})
}
