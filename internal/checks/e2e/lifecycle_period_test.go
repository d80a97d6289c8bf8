package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

// foldCounter counts the events that loads fold.
type foldCounter struct {
	eventstore.NopObserver
	events atomic.Int64
}

func (c *foldCounter) ObserveLoad(o eventstore.LoadObservation) { c.events.Add(int64(o.Events)) }

func TestLoadsBeginAtTheCurrentPeriod(t *testing.T) {
	onEachStore(t, func(t *testing.T, store aggregate.Store, snapshots snapshot.Store) {
		ctx, folds := t.Context(), &foldCounter{}
		plain := aggregate.NewRepository(store, tillType, aggregate.WithObserver(folds))
		snapped := aggregate.NewRepository(store, tillType, aggregate.WithObserver(folds), aggregate.WithSnapshots(snapshots, snapshot.Every(1)))
		cached := aggregate.NewRepository(store, tillType, aggregate.WithObserver(folds), aggregate.WithCache(1<<20))
		want := func(name string, r *tills, total int, folded int64, opts ...aggregate.LoadOption) {
			t.Helper()
			folds.events.Store(0)
			if got, err := r.Load(ctx, "a", opts...); err != nil || got.State.total() != total || folds.events.Load() != folded {
				t.Errorf("%s: total %d from %d events (error %v), want %d from %d", name, got.State.total(), folds.events.Load(), err, total, folded)
			}
		}
		pay := func(n int) []tillEvent { return slices.Repeat([]tillEvent{tillPaid{1}}, n) }
		mustHandleTill(t, snapped, "a", tillEmits(pay(150)...))
		livetest.Check(t, snapped.Snapshots().Drain(ctx))
		want("first period", plain, 150, 150)
		mustHandleTill(t, plain, "a", tillEmits(slices.Concat(pay(2), []tillEvent{tillCarried{map[string]int{"secret": 152}}}, pay(1100))...))

		want("no snapshots", plain, 1252, 1101)
		want("earlier snapshot", snapped, 1252, 1101)
		want("empty cache", cached, 1252, 1101)
		want("cached", cached, 1252, 0)
		want("FromEvents", plain, 1252, 1253, aggregate.FromEvents())
		want("AtVersion", plain, 3, 3, aggregate.AtVersion(3))
		want("AsOf", plain, 1252, 1253, aggregate.AsOf(time.Now().Add(time.Hour)))
		want("without the option", aggregate.NewRepository(store, plainTill, aggregate.WithObserver(folds)), 1252, 1253)
		for _, r := range []*tills{plain, snapped} {
			folds.events.Store(0)
			_, err := aggregate.Transact(ctx, store, func(w *aggregate.Work) error { return r.Preload(w, "a", "new") })
			if err != nil || folds.events.Load() != 1101 {
				t.Errorf("Preload folded %d events, error %v", folds.events.Load(), err)
			}
		}
		mustHandleTill(t, snapped, "a", tillEmits(pay(1)...))
		livetest.Check(t, snapped.Snapshots().Drain(ctx))
		want("later snapshot", snapped, 1253, 0)
		if stale, err := snapped.Snapshots().Audit(ctx, "a"); stale || err != nil {
			t.Errorf("audit: stale %t, error %v", stale, err)
		}

		// An opening event is never merged after a concurrent event, which it does not carry.
		other, first := aggregate.NewRepository(store, tillType, aggregate.WithoutLanes()), true
		mustHandleTill(t, plain, "a", func(s till) ([]tillEvent, error) {
			if first {
				first = false
				mustHandleTill(t, other, "a", tillEmits(pay(1)...))
			}
			return carryTill(s)
		})
		want("third period", plain, 1254, 1)
	})
}

func TestOpeningEventMustCarryTheState(t *testing.T) {
	onEachStore(t, func(t *testing.T, store aggregate.Store, _ snapshot.Store) {
		adding := aggregate.Define("till", func(s till, e tillEvent) till {
			if carried, ok := e.(tillCarried); ok {
				e = tillPaid{carried.Cents["secret"]}
			}
			return s.evolve(e)
		}, tillEvents, aggregate.StartsOverAt[tillCarried]())
		r := aggregate.NewRepository(store, tillType)
		mustHandleTill(t, r, "a", tillEmits(tillPaid{4711}))
		_, incomplete := r.Handle(t.Context(), "a", tillEmits(tillCarried{map[string]int{"secret": 4712}}))
		_, changing := aggregate.NewRepository(store, adding).Handle(t.Context(), "a", carryTill)
		for want, err := range map[string]error{"does not carry field Cents[]": incomplete, "changes field Cents[]": changing} {
			if !errors.Is(err, aggregate.ErrMisuse) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "471") || strings.Contains(err.Error(), "secret") {
				t.Errorf("got %v, want %q and no values", err, want)
			}
		}
		if got, err := r.Load(t.Context(), "a"); err != nil || got.Version != 1 {
			t.Errorf("version %d, error %v", got.Version, err)
		}
	})
}

func TestChangedCodeLoadsTheStateOfAReplay(t *testing.T) {
	f, ctx := newDeployFixture(t), t.Context()
	type counted struct {
		Till     till
		Payments int
	}
	release := func(evolve func(counted, tillEvent) counted) (r *aggregate.Repository[counted, tillEvent]) {
		f.newApp(daybook.Config{Roles: []daybook.Role{daybook.API}}, func(app *daybook.App) {
			r = daybook.Aggregate(app, aggregate.Define("till", evolve, tillEvents, aggregate.StartsOverAt[tillCarried]()))
		})
		return r
	}
	var folded atomic.Int64
	counting := release(func(s counted, e tillEvent) counted {
		folded.Add(1)
		if _, paid := e.(tillPaid); paid {
			s.Payments++
		}
		return counted{s.Till.evolve(e), s.Payments}
	})
	events := []tillEvent{tillPaid{3}, tillPaid{4}, tillCarried{map[string]int{"secret": 7}}, tillPaid{1}}
	wantPayments := func(id string) {
		t.Helper()
		if got, err := counting.Load(ctx, id); err != nil || got.State.Payments != 3 || got.State.Till.total() != 8 {
			t.Errorf("%s: loaded %+v, error %v", id, got, err)
		}
	}
	mustHandleTill(t, aggregate.NewRepository(livetest.Store(t, f.pool, pgstore.Config{}), tillType), "new-field", tillEmits(events...))
	wantPayments("new-field")

	notCounting := release(func(s counted, e tillEvent) counted { return counted{Till: s.Till.evolve(e)} })
	// The change affects only the last of these streams.
	for id := range 60 {
		_, err := notCounting.Handle(ctx, fmt.Sprint(id), func(counted) ([]tillEvent, error) { return []tillEvent{tillCarried{}, tillCarried{}}, nil })
		livetest.Check(t, err)
		for _, want := range []bool{true, false} {
			folded.Store(0)
			if _, err := counting.Load(ctx, fmt.Sprint(id)); err != nil || (folded.Load() > 1) != want {
				t.Fatalf("the load folded %d events, error %v; want a replay: %t", folded.Load(), err, want)
			}
		}
	}
	_, err := notCounting.Handle(ctx, "new-evolve", func(counted) ([]tillEvent, error) { return events, nil })
	livetest.Check(t, err)
	wantPayments("new-evolve")
	wantPayments("new-evolve")
}

func TestOpeningEventThatOverwritesANewFieldIsLogged(t *testing.T) {
	type counted struct {
		Till     till
		Payments int
	}
	f := newDeployFixture(t)
	mustHandleTill(t, aggregate.NewRepository(livetest.Store(t, f.pool, pgstore.Config{}), tillType), "a",
		tillEmits(tillPaid{3}, tillCarried{map[string]int{"secret": 3}}))
	for _, overwrites := range []bool{false, true} {
		var r *aggregate.Repository[counted, tillEvent]
		f.newApp(daybook.Config{Roles: []daybook.Role{daybook.API}}, func(app *daybook.App) {
			r = daybook.Aggregate(app, aggregate.Define("till", func(s counted, e tillEvent) counted {
				if _, paid := e.(tillPaid); paid {
					s.Payments++
				} else if overwrites {
					s.Payments = 0
				}
				return counted{s.Till.evolve(e), s.Payments}
			}, tillEvents, aggregate.StartsOverAt[tillCarried]()), app.Snapshots(snapshot.Policy{Logger: f.log.Logger()}))
		})
		_, err := r.Load(t.Context(), "a")
		livetest.Check(t, err)
		if logged := f.log.String(); strings.Contains(logged, "an opening event overwrites") != overwrites {
			t.Errorf("overwrites %t: the log has %q", overwrites, logged)
		}
	}
}

// tripCounter counts the queries and batches of a pool.
type tripCounter struct{ atomic.Int64 }

func (c *tripCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (c *tripCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	c.Add(1)
	return ctx
}
func (*tripCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*tripCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*tripCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func TestLoadOfAPeriodTakesOneRoundTrip(t *testing.T) {
	t.Parallel()
	trips, folds := &tripCounter{}, &foldCounter{}
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.Tracer = trips }))
	for _, withSnapshots := range []bool{false, true} {
		app := daybook.New(pool, daybook.Config{Roles: []daybook.Role{daybook.API}})
		t.Cleanup(app.Close)
		opts := []aggregate.Option{aggregate.WithObserver(folds)}
		if withSnapshots {
			opts = append(opts, app.Snapshots(snapshot.Every(100)))
		}
		r := daybook.Aggregate(app, tillType, opts...)
		mustHandleTill(t, r, "a", tillEmits(tillPaid{1}))
		mustHandleTill(t, r, "a", carryTill)
		livetest.Eventually(t, "a load takes one round trip", func() bool { // the App has queries of its own
			trips.Store(0)
			folds.events.Store(0)
			_, err := r.Load(t.Context(), "a")
			return err == nil && trips.Load() == 1 && folds.events.Load() == 1
		})
	}
}
