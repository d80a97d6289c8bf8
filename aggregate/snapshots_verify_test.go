package aggregate_test

import (
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

type skippedTotal struct {
	Total int `msgpack:"-"`
}

func (s skippedTotal) evolve(event) skippedTotal { s.Total += 10; return s }

// halfStored marshals only one of its fields.
type halfStored struct{ stored, dropped int }

func (h halfStored) MarshalText() ([]byte, error) { return []byte(strconv.Itoa(h.stored)), nil }
func (h *halfStored) UnmarshalText(text []byte) (err error) {
	h.stored, err = strconv.Atoi(string(text))
	return err
}

// fragile can be encoded, but some of its values lose a time zone or shared memory.
type fragile struct {
	Due     time.Time
	A, B    map[string]int
	Lines   []count
	Current *count
}

func countOnce[S any](S) ([]event, error) { return []event{counted{}}, nil }

// storeUnverified appends two events and stores a snapshot of state as releases without verification do.
func storeUnverified(t *testing.T, c *counter, state any) {
	t.Helper()
	c.handle(t, c.policy(2), 2)
	s := c.newestSnapshot(t)
	s.Fingerprint = roundtrip.Fingerprint(reflect.TypeOf(state), s.ContentType, 0)
	s.Data = must[[]byte](t)(eventstore.Msgpack.Marshal(state))
	if err := c.store.Snapshots().Save(t.Context(), s, 1); err != nil {
		t.Fatal(err)
	}
}

// matchesReplay checks that new snapshots, unverified snapshots and the cache all give the same state as a plain fold.
func matchesReplay[S any](t *testing.T, field string, evolve func(S, event) S) {
	t.Helper()
	typ := aggregate.Define("count", evolve, countedCatalog)
	for _, mode := range []string{"new", "unverified", "cache"} {
		c := newCounter()
		var want S
		policy, cacheBytes := c.policy(1), 0
		switch mode {
		case "unverified":
			want = typ.Fold(want, counted{}, counted{})
			storeUnverified(t, c, want)
		case "cache":
			policy, cacheBytes = c.policy(100), 1<<20
		}
		r := aggregate.NewRepository(c.store, typ, aggregate.WithSnapshots(c.store.Snapshots(), policy), aggregate.WithCache(cacheBytes))
		for range 3 {
			must[aggregate.Result[S]](t)(r.Handle(t.Context(), "a", countOnce[S]))
			drain(t, r.Snapshots())
			want = evolve(want, counted{})
		}
		if got := must[aggregate.Loaded[S]](t)(r.Load(t.Context(), "a")).State; !reflect.DeepEqual(got, want) {
			t.Errorf("%s, %s: loaded %+v, want %+v", field, mode, got, want)
		}
		if log := c.log.String(); mode == "new" && (strings.Count(log, "level=WARN") != 1 || !strings.Contains(log, field)) {
			t.Errorf("want one warning about %s, got %q", field, log)
		}
	}
}

func TestSnapshotsAndCacheNeverChangeAResult(t *testing.T) {
	t.Parallel()
	matchesReplay(t, "field Total", skippedTotal.evolve)
	matchesReplay(t, "field dropped", func(s halfStored, _ event) halfStored { return halfStored{s.stored + 1, s.dropped + 1} })
	zone := time.FixedZone("east", 3600)
	matchesReplay(t, "field Due", func(s fragile, _ event) fragile {
		if s.Due.IsZero() {
			s.Due = time.Date(2024, 1, 1, 0, 0, 0, 0, zone)
		}
		s.Due = s.Due.AddDate(0, 1, 0)
		return s
	})
	matchesReplay(t, "shares memory", func(s fragile, _ event) fragile {
		if s.A == nil {
			s.A = map[string]int{}
			s.B = s.A
		}
		s.A["n"]++
		return s
	})
	matchesReplay(t, "field Current", func(s fragile, _ event) fragile {
		if s.Current == nil {
			s.Lines = make([]count, 2)
			s.Current = &s.Lines[1]
		}
		s.Current.N++
		return s
	})
}

// restarted returns a new repository whose Evolve only counts its calls.
func restarted[S any](c *counter) *aggregate.Repository[S, event] {
	typ := aggregate.Define("count", func(s S, _ event) S { c.folds++; return s }, countedCatalog)
	return aggregate.NewRepository(c.store, typ, aggregate.WithSnapshots(c.store.Snapshots(), c.policy(2)))
}

func loadFolds[S any](t *testing.T, c *counter, r *aggregate.Repository[S, event], want int) {
	t.Helper()
	c.folds = 0
	must[aggregate.Loaded[S]](t)(r.Load(t.Context(), "a"))
	if c.folds != want || c.log.Len() > 0 {
		t.Errorf("%d events folded, want %d; log %q", c.folds, want, &c.log)
	}
}

func TestValidUnverifiedSnapshotsStayInUse(t *testing.T) {
	t.Parallel()
	type exact struct {
		Balances map[string]decimal.Decimal
		Names    []string
	}
	c := newCounter()
	storeUnverified(t, c, exact{})
	loadFolds(t, c, restarted[exact](c), 0)

	c = newCounter()
	storeUnverified(t, c, fragile{})
	r := restarted[fragile](c)
	loadFolds(t, c, r, 2) // the audit
	loadFolds(t, c, r, 0)

	r = restarted[fragile](c)
	must[aggregate.Result[fragile]](t)(r.Handle(t.Context(), "a", countOnce[fragile]))
	drain(t, r.Snapshots())
	loadFolds(t, c, restarted[fragile](c), 0)
}

// The fingerprint does not cover unexported fields.
func TestSnapshotIsNotTrustedAfterAHiddenFieldWasAdded(t *testing.T) {
	t.Parallel()
	c := newCounter()
	{
		type state struct{ At time.Time }
		r := restarted[state](c)
		_, err := r.Handle(t.Context(), "a", countOnce[state])
		if err := errors.Join(err, r.Snapshots().Rebuild(t.Context(), "a")); err != nil {
			t.Fatal(err)
		}
	}
	type state struct {
		At time.Time
		n  int `msgpack:"-"`
	}
	typ := aggregate.Define("count", func(s state, _ event) state { s.n++; return s }, countedCatalog)
	r := aggregate.NewRepository(c.store, typ, aggregate.WithSnapshots(c.store.Snapshots(), c.policy(2)))
	if got := must[aggregate.Loaded[state]](t)(r.Load(t.Context(), "a")).State.n; got != 1 || !strings.Contains(c.log.String(), "field n") {
		t.Errorf("n is %d, want 1; log %q", got, &c.log)
	}
}

func BenchmarkCachedCommand(b *testing.B) {
	typ := aggregate.Define("count", func(s fragile, _ event) fragile {
		if s.A == nil {
			s = fragile{A: map[string]int{}, Lines: make([]count, 50), Due: time.Unix(1, 0).UTC()}
			for i := range 50 {
				s.A[fmt.Sprint(i)] = i
			}
		}
		return s
	}, countedCatalog)
	r := aggregate.NewRepository(newCounter().store, typ, aggregate.WithCache(1<<20))
	for b.Loop() {
		if _, err := r.Handle(b.Context(), "a", countOnce[fragile]); err != nil {
			b.Fatal(err)
		}
	}
}
