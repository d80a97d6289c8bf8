package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	pile  struct{ N int }
	piled struct{ N int }
	piles = aggregate.Repository[pile, piled]
)

var pileType = aggregate.Define("pile", func(p pile, e piled) pile { return pile{p.N + e.N} },
	eventstore.NewCatalog(eventstore.TypeOf[piled]("pile.piled")))

func pileUp(n int) func(pile) ([]piled, error) {
	return func(pile) ([]piled, error) { return slices.Repeat([]piled{{1}}, n), nil }
}

func growPile(t *testing.T, r *piles, id string, n int) {
	t.Helper()
	if _, err := r.Handle(t.Context(), id, pileUp(n)); err != nil {
		t.Fatal(err)
	}
}

func wantPile(t *testing.T, r *piles, w *aggregate.Work, id string, want int) {
	t.Helper()
	if got, err := r.In(w, id).State(); err != nil || got.N != want {
		t.Errorf("pile %s has %d, want %d: %v", id, got.N, want, err)
	}
}

// preloadTrips counts the round trips of contexts that carry it as a key.
type preloadTrips struct{ atomic.Int64 }

func (c *preloadTrips) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return c.TraceBatchStart(ctx, nil, pgx.TraceBatchStartData{})
}

func (c *preloadTrips) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	if ctx.Value(c) != nil {
		c.Add(1)
	}
	return ctx
}
func (*preloadTrips) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*preloadTrips) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*preloadTrips) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

// preloadStore calls onRead before every read.
type preloadStore struct {
	ability.Fake
	*pgstore.Store
	trips  preloadTrips
	onRead func(id string)
}

func (s *preloadStore) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	if s.onRead != nil {
		s.onRead(stream.ID)
	}
	return s.Store.ReadStream(ctx, stream, r)
}

func newPreloadStore(t *testing.T, db *pgxpool.Pool, cfg pgstore.Config) *preloadStore {
	t.Helper()
	s, config := &preloadStore{}, db.Config()
	config.ConnConfig.Tracer = &s.trips
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	if s.Store, err = pgstore.New(t.Context(), pool, cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

func TestPreloadSharesRoundTrips(t *testing.T) {
	t.Parallel()
	db := pgtest.New(t)
	for _, pooler := range []bool{false, true} {
		s := newPreloadStore(t, db, pgstore.Config{TransactionPooler: pooler})
		snapshots := aggregate.WithSnapshots(s.Snapshots(), snapshot.Every(10))
		cached, plain := aggregate.NewRepository(s, pileType, snapshots, aggregate.WithCache(1<<20)), aggregate.NewRepository(s, pileType)
		var ids []string
		for n := range 20 { // the first does not exist; the others have events after their cached state
			ids = append(ids, fmt.Sprint(pooler, "_", n))
			growPile(t, cached, ids[n], n)
			growPile(t, plain, ids[n], n)
		}
		if err := cached.Snapshots().Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		for name, r := range map[string]*piles{"events": plain, "cache": cached, "snapshots": aggregate.NewRepository(s, pileType, snapshots)} {
			_, err := aggregate.Transact(context.WithValue(t.Context(), &s.trips, true), s, func(w *aggregate.Work) error {
				err := r.Preload(w, slices.Concat(ids, ids, []string{""})...)
				for n, id := range ids {
					wantPile(t, r, w, id, 2*n)
				}
				return errors.Join(err, r.Preload(w, ids...))
			})
			if trips := s.trips.Swap(0); err != nil || trips != 2 {
				t.Errorf("%s, pooler %t: %d round trips, want 2: %v", name, pooler, trips, err)
			}
		}
	}
}

func TestPreloadConflictsOnlyOnUsedAggregates(t *testing.T) {
	t.Parallel()
	for _, s := range []aggregate.Store{memory.New(memory.Config{}), newPreloadStore(t, pgtest.New(t), pgstore.Config{})} {
		r, runs := aggregate.NewRepository(s, pileType), 0
		growPile(t, r, "used", 600)
		growPile(t, r, "used", 600) // more than a page
		receipt, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			if err := r.Preload(w, "used", "unused"); err != nil {
				return err
			}
			growPile(t, r, "unused", 1)
			if runs == 0 {
				growPile(t, r, "used", 1)
			}
			wantPile(t, r, w, "used", 1200+runs)
			runs++
			return r.In(w, "used").Decide(pileUp(1))
		}, aggregate.Exclusive())
		if err != nil || runs != 2 || len(receipt.Versions) != 1 {
			t.Errorf("%T: got %d runs, versions %v, error %v, want 2 runs and 1 stream", s, runs, receipt.Versions, err)
		}
	}
}

func TestPreloadMisuse(t *testing.T) {
	t.Parallel()
	s := memory.New(memory.Config{})
	var ended *aggregate.Work
	_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
		ended = w
		return aggregate.NewRepository(s, pileType).Preload(w)
	})
	if late := aggregate.NewRepository(s, pileType).Preload(ended, "a"); err != nil || !errors.Is(late, aggregate.ErrMisuse) {
		t.Errorf("got %v during the unit of work and %v after it, want nil and ErrMisuse", err, late)
	}
	_, err = aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
		_ = aggregate.NewRepository(memory.New(memory.Config{}), pileType).Preload(w, "a")
		return nil
	})
	if !errors.Is(err, aggregate.ErrMisuse) {
		t.Errorf("another store: got %v, want ErrMisuse", err)
	}
}

func TestPreloadDiscardsResultsAfterADrop(t *testing.T) {
	t.Parallel()
	s := newPreloadStore(t, pgtest.New(t), pgstore.Config{})
	r := aggregate.NewRepository(s, pileType, aggregate.WithSnapshots(s.Snapshots(), snapshot.Every(100)), aggregate.WithCache(1<<20))
	growPile(t, r, "a", 1)
	growPile(t, r, "b", 1)
	s.onRead = func(id string) {
		if id == "b" { // b was already fetched together with a
			growPile(t, aggregate.NewRepository(s.Store, pileType), "b", 1)
			if err := r.Snapshots().Drop(t.Context(), "b"); err != nil {
				t.Error(err)
			}
		}
	}
	if _, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
		err := r.Preload(w, "a", "b")
		wantPile(t, r, w, "b", 2)
		return err
	}); err != nil {
		t.Fatal(err)
	}
}
