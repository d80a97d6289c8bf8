package e2e_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

func TestEveryAppendPathClosesTheStream(t *testing.T) {
	onEachStore(t, func(t *testing.T, store aggregate.Store, _ snapshot.Store) {
		ctx, r, old := t.Context(), aggregate.NewRepository(store, tillType), aggregate.NewRepository(store, plainTill)
		shut := tillEmits(tillPaid{1}, tillShut{})
		var closing sync.WaitGroup
		for i := range 32 { // enough for group commit
			closing.Go(func() {
				id := fmt.Sprint(i)
				if i&1 > 0 {
					mustHandleTill(t, r, id, tillEmits(tillPaid{1}))
				}
				var opts []aggregate.HandleOption
				if i&2 > 0 {
					opts = append(opts, aggregate.WithIdempotencyKey("shut "+id, aggregate.ForRequest(nil)))
				}
				if i&4 > 0 {
					opts = append(opts, aggregate.Exclusive())
				}
				var err error
				if i&8 > 0 {
					_, err = aggregate.Transact(ctx, store, func(w *aggregate.Work) error {
						return errors.Join(r.In(w, id).Decide(shut), r.In(w, "other"+id).Decide(tillEmits(tillPaid{1})))
					}, opts...)
				} else {
					_, err = r.Handle(ctx, id, shut, opts...)
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		closing.Wait()
		for i := range 32 {
			_ = wantClosed(t, old, fmt.Sprint(i)) // only the store can refuse this release
			mustHandleTill(t, r, fmt.Sprint("other", i), tillEmits(tillPaid{1}))
		}

		if again, err := r.Handle(ctx, "3", shut, aggregate.WithIdempotencyKey("shut 3", aggregate.ForRequest(nil))); err != nil || !again.Repeated || again.State.total() != 2 {
			t.Errorf("duplicate of the closing command: %+v, error %v", again, err)
		}
		for key, repository := range map[string]*tills{"refused by the aggregate": r, "refused by the store": old} {
			_ = wantClosed(t, repository, "3", aggregate.WithIdempotencyKey(key, aggregate.ForRequest(nil)))
			stored, ok := errors.AsType[*aggregate.RefusedError](wantClosed(t, repository, "3", aggregate.WithIdempotencyKey(key, aggregate.ForRequest(nil))))
			if !ok || stored.Code != "stream_closed" {
				t.Errorf("%s: the duplicate got %+v", key, stored)
			}
		}

		data, err := tillEvents.Encode(tillShut{})
		livetest.Check(t, err)
		stale := eventstore.To(tillType.Stream("other0"), eventstore.Exactly(7), data)
		stale.Closes = true
		if _, err := store.Append(ctx, stale); !errors.Is(err, eventstore.ErrConflict) {
			t.Errorf("got %v, want a conflict", err)
		}
		mustHandleTill(t, r, "other0", tillEmits(tillPaid{1})) // the rejected append has closed nothing
	})
}

func TestNoEventFollowsAClosingEvent(t *testing.T) {
	onEachStore(t, func(t *testing.T, store aggregate.Store, snapshots snapshot.Store) {
		ctx, r := t.Context(), aggregate.NewRepository(store, tillType, aggregate.WithCache(1<<20))
		_, sameDecision := r.Handle(ctx, "a", tillEmits(tillShut{}, tillPaid{1}))
		_, sameWork := aggregate.Transact(ctx, store, func(w *aggregate.Work) error {
			livetest.Check(t, r.In(w, "a").Decide(tillEmits(tillShut{})))
			return r.In(w, "a").Decide(tillEmits(tillPaid{1}))
		})
		if got, err := r.Load(ctx, "a"); err != nil || got.Exists() || !errors.Is(sameDecision, eventstore.ErrStreamClosed) || !errors.Is(sameWork, eventstore.ErrStreamClosed) {
			t.Errorf("version %d, errors %v, %v, %v", got.Version, err, sameDecision, sameWork)
		}

		// An earlier release stores the closing event and a snapshot, and leaves the stream open.
		withSnapshots := aggregate.WithSnapshots(snapshots, snapshot.Every(1))
		old := aggregate.NewRepository(store, plainTill, withSnapshots, aggregate.WithoutLanes())
		mustHandleTill(t, old, "b", tillEmits(tillPaid{5}, tillShut{}))
		livetest.Check(t, old.Snapshots().Drain(ctx))
		_ = wantClosed(t, aggregate.NewRepository(store, tillType, withSnapshots), "b")
		_ = wantClosed(t, r, "b")
		if got, err := r.Load(ctx, "b"); err != nil || got.State.total() != 5 {
			t.Errorf("loaded %+v, error %v", got, err)
		}
		_ = wantClosed(t, r, "b") // from the cache

		_, err := r.Handle(ctx, "c", func(till) ([]tillEvent, error) { // Unaffected would allow a merge
			mustHandleTill(t, old, "c", tillEmits(tillShut{}))
			return []tillEvent{tillPaid{1}}, nil
		})
		if livetest.Check(t, old.Snapshots().Drain(ctx)); !errors.Is(err, eventstore.ErrStreamClosed) {
			t.Errorf("after a concurrent closing event: got %v", err)
		}
	})
}

func TestSagasAndCallersTransactionsCloseStreams(t *testing.T) {
	t.Parallel()
	var r *tills
	app := newRentals(t, withBudget(localBudget), func(app *daybook.App) {
		r = daybook.Aggregate(app, tillType)
		daybook.Command(app, "till.shut", r, func(tillShut, till) ([]tillEvent, error) { return []tillEvent{tillShut{}}, nil })
		app.Sagas(saga.Define(saga.Process[Rental]{
			Name: "shut", Version: 1, Events: tillEvents,
			Start: saga.StartOn(func(e saga.Event[tillPaid]) Rental { return Rental{ID: e.Stream.ID} }),
			Steps: []saga.Step[Rental]{{
				Name: "shut", NothingToUndo: "it is the only step", Do: saga.Send(func(s Rental) (string, tillShut) { return s.ID, tillShut{} }),
			}},
		}))
	})
	for _, id := range []string{"committed", "rolled-back"} {
		tx, err := app.pool.Begin(t.Context())
		livetest.Check(t, err)
		_, err = app.WithTx(tx).Send(t.Context(), id, tillShut{})
		livetest.Check(t, err)
		if _, err := app.WithTx(tx).Send(t.Context(), id, tillShut{}); !errors.Is(err, eventstore.ErrStreamClosed) {
			t.Errorf("second command: got %v, want ErrStreamClosed", err)
		}
		if id == "committed" {
			livetest.Check(t, tx.Commit(t.Context()))
		} else {
			livetest.Check(t, tx.Rollback(t.Context()))
		}
	}
	mustHandleTill(t, r, "saga", tillEmits(tillPaid{1}))
	app.run()
	wantLines(t, "closed streams", app.lines("SELECT stream_id FROM daybook.streams WHERE closed ORDER BY 1"), "till-committed", "till-saga")
	wantLines(t, "sagas", app.states(), "saga completed")
}
