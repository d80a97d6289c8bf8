package aggregate_test

import (
	"context"
	"errors"
	"iter"
	"strconv"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	metered     struct{}
	carriedOver struct{ Ticks int }
	// meter has an unexported map, which Evolve changes in place.
	meter struct{ counts map[string]int }
)

var tickEvents = eventstore.NewCatalog(eventstore.TypeOf[metered]("metered"), eventstore.TypeOf[carriedOver]("carried"))

var meterType = aggregate.Define("meter", func(m meter, _ any) meter {
	if m.counts == nil {
		m.counts = map[string]int{}
	}
	m.counts["ticks"]++
	return m
}, tickEvents)

func countTicks(n int, e any) int {
	if carried, ok := e.(carriedOver); ok {
		return carried.Ticks
	}
	return n + 1
}

func addTicks[S any](t *testing.T, r *aggregate.Repository[S, any], id string, n int) {
	t.Helper()
	events := make([]any, n)
	for i := range events {
		events[i] = metered{}
	}
	_, err := r.Handle(t.Context(), id, func(S) ([]any, error) { return events, nil })
	livetest.Check(t, err)
}

func atOrdinal(n int) aggregate.LoadOption {
	return aggregate.AtPosition(eventstore.PositionAt(int64(n)))
}

// atEachEvent returns AtPosition for each event of the log, whose positions may have gaps.
func atEachEvent(t *testing.T, store eventstore.AllReader) (options []aggregate.LoadOption) {
	for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		livetest.Check(t, err)
		options = append(options, aggregate.AtPosition(e.Position))
	}
	return options
}

// meteredStore counts the events that are read.
type meteredStore struct {
	ability.Fake
	*memory.Store
	events int
}

func (s *meteredStore) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	events := s.Store.ReadStream(ctx, id, r)
	for range events {
		s.events++
	}
	return events
}

func TestAtPositionReadsFewEventsPerLoad(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ streams, length, readers, batch, cacheBytes int }{
		"one reader":   {1, 1000, 1, 100, 16 << 20},
		"segments":     {1, 2000, 4, 500, 16 << 20},
		"many streams": {200, 40, 1, 100, 16 << 20},
		"a full cache": {2, 1000, 2, 100, 16 << 10},
	} {
		store := &meteredStore{Store: memory.New(memory.Config{})}
		meters := aggregate.NewRepository(store, meterType, aggregate.WithCache(c.cacheBytes))
		const run = 10 // the events that a stream gets at a time
		total := c.streams * c.length
		for i := range total / run {
			addTicks(t, meters, strconv.Itoa(i%c.streams), run)
		}
		at := atEachEvent(t, store)
		store.events = 0
		for start := 0; start < total; start += c.batch {
			for reader := range c.readers {
				for i := start + reader; i < start+c.batch; i += c.readers {
					got := must[aggregate.Loaded[meter]](t)(meters.Load(t.Context(), strconv.Itoa(i/run%c.streams), at[i]))
					if want := i/run/c.streams*run + i%run + 1; int(got.Version) != want || got.State.counts["ticks"] != want {
						t.Fatalf("%s, event %d: got %+v, want %d ticks", name, i+1, got, want)
					}
					got.State.counts["ticks"] = -1 // the caller owns the state
				}
			}
		}
		if store.events > 12*total {
			t.Errorf("%s: %d loads read %d events", name, total, store.events)
		}
		if now := must[aggregate.Loaded[meter]](t)(meters.Load(t.Context(), "0")); now.State.counts["ticks"] != c.length {
			t.Errorf("%s: the current state is %+v", name, now)
		}
	}
}

func TestAtPositionKeepsStatesWithinTheCacheSize(t *testing.T) {
	t.Parallel()
	for size, wantKept := range map[int]bool{0: false, 4 << 10: false, 1 << 20: true} {
		seen := &spyObserver{}
		store := memory.New(memory.Config{})
		meters := aggregate.NewRepository(store, meterType, aggregate.WithCache(size), aggregate.WithObserver(seen))
		for i := range 20 {
			addTicks(t, meters, strconv.Itoa(i), 1)
			must[aggregate.Loaded[meter]](t)(meters.Load(t.Context(), strconv.Itoa(i), atEachEvent(t, store)[i]))
		}
		must[aggregate.Loaded[meter]](t)(meters.Load(t.Context(), "0", atOrdinal(1)))
		if kept := seen.load(t).Cached; kept != wantKept {
			t.Errorf("a cache of %d bytes: the oldest state was kept: %v", size, kept)
		}
	}
}

func TestAtPositionSkipsToASnapshotOrPeriodBeforeIt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, store := range []eventstore.Store{memory.New(memory.Config{}), livetest.Store(t, pgtest.New(t), pgstore.Config{})} {
		var snapshots snapshot.Store
		switch s := store.(type) {
		case *memory.Store:
			snapshots = s.Snapshots()
		case *pgstore.Store:
			snapshots = s.Snapshots()
		}
		seen := &spyObserver{}
		typ := aggregate.Define("meter", countTicks, tickEvents, aggregate.StartsOverAt[carriedOver]())
		meters := aggregate.NewRepository(store, typ, aggregate.WithObserver(seen), aggregate.WithSnapshots(snapshots, snapshot.Every(200)))
		addTicks(t, meters, "a", 200)
		drain(t, meters.Snapshots())
		addTicks(t, meters, "a", 100)
		must[aggregate.Result[int]](t)(meters.Handle(t.Context(), "a", func(n int) ([]any, error) { return []any{carriedOver{n}, metered{}, metered{}}, nil }))
		at := atEachEvent(t, store)
		for _, c := range []struct{ version, ticks, folded int }{{302, 301, 42}, {205, 205, 45}, {199, 199, 199}, {207, 207, 2}} {
			got := must[aggregate.Loaded[int]](t)(meters.Load(t.Context(), "a", at[c.version-1]))
			if folded := seen.load(t).Events; got.State != c.ticks || int(got.Version) != c.version || folded != c.folded {
				t.Errorf("%T: got %+v from %d events, want %+v", store, got, folded, c)
			}
		}
		got := must[aggregate.Loaded[int]](t)(meters.Load(t.Context(), "a", at[301], aggregate.FromEvents()))
		if folded := seen.load(t).Events; got.State != 301 || folded != 302 {
			t.Errorf("%T, with FromEvents: got %+v from %d events", store, got, folded)
		}
	}
}

func TestAtPositionRejectsInvalidOptions(t *testing.T) {
	t.Parallel()
	meters := aggregate.NewRepository(memory.New(memory.Config{}), meterType)
	addTicks(t, meters, "a", 1)
	for name, opts := range map[string][]aggregate.LoadOption{
		"zero":           {atOrdinal(0)},
		"negative":       {atOrdinal(-1)},
		"after the end":  {atOrdinal(2)},
		"with AtVersion": {atOrdinal(1), aggregate.AtVersion(1)},
		"with AsOf":      {aggregate.AsOf(time.Now()), atOrdinal(1)},
	} {
		_, err := meters.Load(t.Context(), "a", opts...)
		if invalid, ok := errors.AsType[*eventstore.InvalidError](err); !ok || invalid.Field != "AtPosition" {
			t.Errorf("%s: %v, want an InvalidError about AtPosition", name, err)
		}
	}
}

func TestAtPositionKeepsNoStateBeyondAnErasure(t *testing.T) {
	t.Parallel()
	store := newErasingStore(0)
	people := aggregate.NewRepository(store, store.people(), aggregate.WithCache(1<<20))
	must[aggregate.Result[uint64]](t)(people.Handle(t.Context(), "a", func(uint64) ([]personNamed, error) { return []personNamed{{"a", "Ann"}}, nil }))
	before := must[aggregate.Loaded[uint64]](t)(people.Load(t.Context(), "a", atOrdinal(1)))
	store.erasures++
	if after := must[aggregate.Loaded[uint64]](t)(people.Load(t.Context(), "a", atOrdinal(1))); after == before {
		t.Errorf("the state is still %+v", after)
	}
}

func TestAtPositionReturnsOnlyFinalStates(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	shelves := newShelves(store)
	handled := must[aggregate.Result[shelf]](t)
	want := func(id string, position, pens int) {
		t.Helper()
		got := must[aggregate.Loaded[shelf]](t)(shelves.Load(ctx, id, atOrdinal(position)))
		if got.State.Stock["pen"] != pens || got.Exists() != (pens > 0) {
			t.Errorf("%s at %d: got %+v, want %d pens", id, position, got, pens)
		}
	}
	tx, err := pool.Begin(ctx)
	livetest.Check(t, err)
	defer tx.Rollback(ctx)
	handled(newShelves(store).Handle(livetest.Join(ctx, tx), "a", stock("pen", "pen")))
	handled(shelves.Handle(ctx, "b", stock("pen")))
	brief, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	if got, err := shelves.Load(brief, "a", atOrdinal(3)); err == nil {
		t.Errorf("got %+v while a lower position is uncommitted", got)
	}
	livetest.Check(t, tx.Commit(ctx))
	want("a", 3, 2)
	want("b", 2, 0)
	want("none", 3, 0)
	if _, err := shelves.Load(ctx, "a", atOrdinal(4)); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("after the end of the log: %v", err)
	}

	loseLastEvent(t, pool, "a")
	handled(shelves.Handle(ctx, "a", stock("ink")))
	want("a", 4, 1)

	// The streams of a unit of work get their positions in the order of their first use.
	_, err = aggregate.Transact(ctx, store, func(w *aggregate.Work) error {
		return errors.Join(shelves.In(w, "z").Decide(stock("pen")), shelves.In(w, "y").Decide(stock("pen")))
	})
	livetest.Check(t, err)
	want("z", 5, 1)
	want("y", 5, 0)
	want("y", 6, 1)
}
