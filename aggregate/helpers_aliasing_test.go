package aggregate_test

import (
	"context"
	"fmt"
	"reflect"
	"strconv"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// In this domain, the state depends only on the number of events. The version therefore tells what any state must be,
// and a state into which another command has folded is too far ahead.

type (
	ticked struct{ Clock string } // can be merged
	tocked struct{ Clock string } // must be decided again
)

var (
	tickedType   = eventstore.TypeOf[ticked]("clock.ticked", eventstore.Tagged("clock", func(e ticked) string { return e.Clock }))
	tockedType   = eventstore.TypeOf[tocked]("clock.tocked", eventstore.Tagged("clock", func(e tocked) string { return e.Clock }))
	clockCatalog = eventstore.NewCatalog(tickedType, tockedType)

	// A command on tagged events does not share a transaction.
	untaggedClockCatalog = eventstore.NewCatalog(eventstore.TypeOf[ticked]("clock.ticked"), eventstore.TypeOf[tocked]("clock.tocked"))
)

// stateKind is a Go type for the state of a clock. It hides that type, so that the tests are compiled once.
type stateKind struct {
	name    string
	keeping keeping
	at      func(eventstore.Version) any
	// spoil modifies whatever a state refers to.
	spoil       func(state any)
	newClocks   func(aggregate.Store, *eventstore.Catalog, ...aggregate.Option) clocks
	newBoundary func() (read func(w *aggregate.Work, id string) (any, error))
}

// keeping says where a repository can keep a kind of state. Each value includes the earlier ones.
type keeping int

const (
	notKept keeping = iota
	inCache
	inSnapshots
)

// clocks is a repository of any kind of state.
type clocks struct {
	load      func(ctx context.Context, id string, opts ...aggregate.LoadOption) (any, eventstore.Version, error)
	handle    func(ctx context.Context, id string, decide func(any) ([]any, error), opts ...aggregate.HandleOption) (aggregate.Result[any], error)
	state     func(w *aggregate.Work, id string) (any, eventstore.Version, error)
	decide    func(w *aggregate.Work, id string, events []any) error
	preload   func(w *aggregate.Work, ids ...string) error
	snapshots *aggregate.SnapshotKeeper
}

func kindOf[S any](name string, keeping keeping, next func(S) S, spoil func(S)) stateKind {
	evolve := func(state S, _ any) S { return next(state) }
	return stateKind{
		name: name, keeping: keeping,
		at: func(v eventstore.Version) any {
			var state S
			for range v {
				state = next(state)
			}
			return state
		},
		spoil: func(state any) {
			if typed, ok := state.(S); ok && spoil != nil && !reflect.ValueOf(state).IsZero() {
				spoil(typed)
			}
		},
		newClocks: func(store aggregate.Store, catalog *eventstore.Catalog, opts ...aggregate.Option) clocks {
			typ := aggregate.Define(name, evolve, catalog, aggregate.Unaffected(tickedType, tickedType))
			return clocksOf(aggregate.NewRepository(store, typ, opts...))
		},
		newBoundary: func() func(*aggregate.Work, string) (any, error) {
			boundary := aggregate.NewBoundary("clock", evolve, clockCatalog)
			return func(w *aggregate.Work, id string) (any, error) { return boundary.Read(w, id) }
		},
	}
}

func clocksOf[S any](r *aggregate.Repository[S, any]) clocks {
	return clocks{
		load: func(ctx context.Context, id string, opts ...aggregate.LoadOption) (any, eventstore.Version, error) {
			loaded, err := r.Load(ctx, id, opts...)
			return loaded.State, loaded.Version, err
		},
		handle: func(ctx context.Context, id string, decide func(any) ([]any, error), opts ...aggregate.HandleOption) (aggregate.Result[any], error) {
			result, err := r.Handle(ctx, id, func(state S) ([]any, error) { return decide(state) }, opts...)
			return aggregate.Result[any]{
				State: result.State, Version: result.Version, Repeated: result.Repeated, Attempts: result.Attempts, Merged: result.Merged,
			}, err
		},
		state: func(w *aggregate.Work, id string) (any, eventstore.Version, error) {
			state, _ := r.In(w, id).State() // Version reports the same error
			version, err := r.In(w, id).Version()
			return state, version, err
		},
		decide: func(w *aggregate.Work, id string, events []any) error {
			return r.In(w, id).Decide(func(S) ([]any, error) { return events, nil })
		},
		preload:   r.Preload,
		snapshots: r.Snapshots(),
	}
}

// options returns a cache and frequent snapshots, as far as the kind allows them.
func (k stateKind) options(snapshots snapshot.Store) (opts []aggregate.Option) {
	if k.keeping >= inCache {
		opts = append(opts, aggregate.WithCache(1<<20))
	}
	if k.keeping >= inSnapshots {
		opts = append(opts, aggregate.WithSnapshots(snapshots, snapshot.Every(3)))
	}
	return opts
}

// check reports a state that is not the one at version v.
func (k stateKind) check(t *testing.T, what string, state any, v eventstore.Version) {
	t.Helper()
	if want := k.at(v); !reflect.DeepEqual(state, want) {
		t.Errorf("%s at version %d: got %.200s, want %.200s", what, v, fmt.Sprintf("%+v", state), fmt.Sprintf("%+v", want))
	}
}

type (
	plainClock struct {
		Ticks int
		Label string
		Last  [2]int
	}
	hiddenPlainClock struct{ ticks int }
	nestedClock      struct {
		Ticks int
		Seen  map[int]int
		Log   []int
	}
	hiddenNestedClock struct{ nested nestedClock }
	largeClock        struct { // large enough to be cached as an earlier copy and the events since
		Ticks int
		Dial  []byte
	}
)

func (c plainClock) next() plainClock {
	c.Ticks++
	c.Label = strconv.Itoa(c.Ticks)
	c.Last[c.Ticks%2] = c.Ticks
	return c
}

func (c nestedClock) next() nestedClock {
	c.Ticks++
	c.Seen = nextMap(c.Seen)
	c.Log = nextSlice(c.Log)
	return c
}

func (c nestedClock) spoil() {
	spoilMap(c.Seen)
	spoilSlice(c.Log)
}

func (c largeClock) next() largeClock {
	if c.Dial == nil {
		c.Dial = make([]byte, 40<<10)
	}
	c.Ticks++
	c.Dial[c.Ticks]++
	return c
}

func nextMap(m map[int]int) map[int]int {
	if m == nil {
		m = map[int]int{}
	}
	m[0]++
	m[1+m[0]%3]++
	return m
}

func nextSlice(s []int) []int {
	if s == nil {
		s = make([]int, 2)
	}
	s[0]++
	return s
}

func nextPointer(c *plainClock) *plainClock {
	if c == nil {
		c = &plainClock{}
	}
	*c = c.next()
	return c
}

func nextInterface(state any) any {
	c, _ := state.(*plainClock)
	return nextPointer(c)
}

func spoilMap(m map[int]int)     { m[-1]++ }
func spoilSlice(s []int)         { s[1]++ }
func spoilPointer(c *plainClock) { c.Ticks += 1000 }

var stateKinds = []stateKind{
	kindOf("scalar", inSnapshots, func(n int) int { return n + 1 }, nil),
	kindOf("plain", inSnapshots, plainClock.next, nil),
	kindOf("hidden", inCache, func(c hiddenPlainClock) hiddenPlainClock { return hiddenPlainClock{c.ticks + 1} }, nil),
	kindOf("nested", inSnapshots, nestedClock.next, nestedClock.spoil),
	kindOf("large", inSnapshots, largeClock.next, func(c largeClock) { c.Dial[0]++ }),
	kindOf("pointer", inSnapshots, nextPointer, spoilPointer),
	kindOf("map", inSnapshots, nextMap, spoilMap),
	kindOf("slice", inSnapshots, nextSlice, spoilSlice),
	kindOf("interface", notKept, nextInterface, func(state any) { spoilPointer(state.(*plainClock)) }),
	kindOf("unexported", inCache, func(c hiddenNestedClock) hiddenNestedClock { return hiddenNestedClock{c.nested.next()} },
		func(c hiddenNestedClock) { c.nested.spoil() }),
}
