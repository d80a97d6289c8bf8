package aggregate_test

import (
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/snapshot"
)

func TestAsOf(t *testing.T) {
	t.Parallel()
	noon := time.Date(2025, 3, 1, 12, 0, 0, 0, time.UTC)
	for _, cached := range []bool{false, true} {
		now, seen := noon, &spyObserver{}
		store := memory.New(memory.Config{Clock: func() time.Time { return now }})
		opts := []aggregate.Option{aggregate.WithObserver(seen), aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1))}
		if cached {
			opts = append(opts, aggregate.WithCache(1<<20))
		}
		shelves := newShelves(store, opts...)
		for _, after := range []time.Duration{0, time.Hour, time.Minute, 2 * time.Hour} { // the clock is set back once
			now = noon.Add(after)
			must[aggregate.Result[shelf]](t)(shelves.Handle(t.Context(), "a", stock("pen", "pen")))
			drain(t, shelves.Snapshots())
		}
		must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))

		for after, want := range map[time.Duration]int{-1: 0, 0: 2, time.Minute: 2, time.Hour - 1: 2, time.Hour: 6, 9 * time.Hour: 8} {
			at := noon.Add(after).In(time.FixedZone("east", 3*60*60))
			past := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a", aggregate.AsOf(at)))
			if int(past.Version) != want || past.State.Stock["pen"] != want {
				t.Errorf("cached %v, as of %v: got %+v, want version and pens %d", cached, at, past, want)
			}
			current := must[aggregate.Loaded[shelf]](t)(shelves.Load(t.Context(), "a"))
			if l := seen.load(t); current.State.Stock["pen"] != 8 || l.Events != 0 || l.Cached != cached {
				t.Errorf("cached %v, the next load: %+v, %+v, want 8 pens without a replay", cached, current, l)
			}
		}
	}
}

func TestAsOfRejectsInvalidOptions(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]aggregate.LoadOption{
		"zero time":      {aggregate.AsOf(time.Time{})},
		"with AtVersion": {aggregate.AsOf(time.Now()), aggregate.AtVersion(0)},
	} {
		_, err := newShelves(newStub()).Load(t.Context(), "a", opts...)
		if invalid, ok := errors.AsType[*eventstore.InvalidError](err); !ok || invalid.Field != "AsOf" {
			t.Errorf("%s: %v, want an InvalidError about AsOf", name, err)
		}
	}
}
