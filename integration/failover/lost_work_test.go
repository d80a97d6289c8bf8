package failover

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga"
)

type (
	purchaseOpened    struct{}
	purchaseCancelled struct{}
	purchaseApproved  struct{}
	purchase          struct{ ID string }
	// stockMove is a command and its event.
	stockMove struct{ Kind string }
	// handledMove has a handler of its own, so a saga leaves it to the dispatcher.
	handledMove stockMove
)

var (
	purchaseEvents = eventstore.NewCatalog(
		eventstore.TypeOf[purchaseOpened]("purchase.opened"), eventstore.TypeOf[purchaseCancelled]("purchase.cancelled"),
		eventstore.TypeOf[purchaseApproved]("purchase.approved"))
	purchaseType = aggregate.Define("purchase", func(n int, _ any) int { return n + 1 }, purchaseEvents)
	movesType    = aggregate.Define("moves", func(moves string, m stockMove) string { return moves + m.Kind + ";" },
		eventstore.NewCatalog(eventstore.TypeOf[stockMove]("stock.moved")))
)

func onPurchase[E any]() []saga.Answer[purchase] {
	key := saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
	return []saga.Answer[purchase]{saga.OnKey(key, func(p purchase, _ saga.Event[E]) purchase { return p })}
}

func purchaseSaga(name string, move func(kind string) saga.Command[purchase]) saga.Definition {
	return saga.Define(saga.Process[purchase]{
		Name: name, Version: 1, Events: purchaseEvents,
		Start:    saga.StartOn(func(e saga.Event[purchaseOpened]) purchase { return purchase{e.Stream.ID} }),
		CancelOn: onPurchase[purchaseCancelled](), CancelRefused: move("too late"),
		Steps: []saga.Step[purchase]{
			{Name: "reserve", Do: move("reserve"), Undo: move("release")},
			{Name: "review", Do: saga.Wait[purchase](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits", Succeeded: onPurchase[purchaseApproved]()},
			{Name: "take", Do: move("take"), Pivot: true},
		},
	})
}

// ownerPool connects as the store's owner.
func (c *cluster) ownerPool() *pgxpool.Pool {
	cfg := c.pool.Config()
	delete(cfg.ConnConfig.RuntimeParams, "role")
	pool, err := pgxpool.NewWithConfig(c.t.Context(), cfg)
	check(c.t, err)
	c.t.Cleanup(pool.Close)
	return pool
}

// A failover loses a cancellation while its undos, its delayed command and a queued command are running.
func TestWorkOfLostCommitsIsDropped(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	pool := c.ownerPool()
	app := daybook.New(pool, daybook.Config{Lease: 2 * lease, Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))})
	t.Cleanup(app.Close)
	purchases := daybook.Aggregate(app, purchaseType)
	moves := daybook.Aggregate(app, movesType)

	promoted, announcePromotion := context.WithCancel(t.Context())
	defer announcePromotion()
	var held atomic.Int64
	// hold keeps a release running until after the promotion, and reports whether it did.
	hold := func(kind string) bool {
		if kind != "release" || promoted.Err() != nil {
			return false
		}
		held.Add(1)
		<-promoted.Done()
		return true
	}
	daybook.Command(app, "stock.move", moves, func(m stockMove, _ string) ([]stockMove, error) {
		hold(m.Kind)
		return []stockMove{m}, nil
	})
	var mu sync.Mutex
	var calls []string
	app.Sagas(
		purchaseSaga("sending", func(kind string) saga.Command[purchase] {
			return saga.Send(func(purchase) (string, handledMove) { return "sent", handledMove{kind} })
		}),
		purchaseSaga("calling", func(kind string) saga.Command[purchase] {
			return saga.Call(func(context.Context, purchase, saga.Invocation) (struct{}, error) {
				if hold(kind) {
					return struct{}{}, fmt.Errorf("read the stock: %w", eventstore.ErrUnavailable)
				}
				mu.Lock()
				defer mu.Unlock()
				calls = append(calls, kind)
				return struct{}{}, nil
			}, nil)
		}),
		saga.After("delaying", time.Millisecond, purchaseEvents, saga.When(func(saga.Event[purchaseCancelled]) (string, stockMove) {
			return "delayed", stockMove{"release"}
		}), saga.Unless()))
	daybook.Handle(app, "stock.handle", func(ctx context.Context, id string, m handledMove) (bus.Reply, error) {
		if hold(m.Kind) {
			return bus.Reply{}, fmt.Errorf("read the stock: %w", eventstore.ErrUnavailable)
		}
		_, err := moves.Handle(ctx, id, func(string) ([]stockMove, error) { return []stockMove{stockMove(m)}, nil })
		return bus.Reply{}, err
	}, bus.CallsOut())
	apptest.Start(t, app)
	record := func(event any) {
		livetest.Eventually(t, "the event is stored", func() bool {
			_, err := purchases.Handle(t.Context(), "1", func(int) ([]any, error) { return []any{event}, nil })
			return err == nil
		})
	}
	enqueue := func(id, kind string) {
		_, err := app.Enqueue(t.Context(), id, stockMove{kind})
		check(t, err)
	}

	standby := c.standby(nil)
	record(purchaseOpened{})
	check(t, app.WaitIdle(t.Context()))
	enqueue("surviving", "release")
	enqueue("surviving", "count")
	c.await(c.primary.Load(), "EXISTS (SELECT FROM daybook.queued_commands WHERE claim IS NOT NULL)")
	c.disconnect(standby)
	record(purchaseCancelled{})
	enqueue("queued", "release")
	enqueue("queued", "count")
	livetest.Eventually(t, "all releases are running", func() bool { return held.Load() >= 5 })
	check(t, c.primary.Load().Kill())
	c.promote(standby)
	announcePromotion()

	record(purchaseApproved{})
	c.await(standby, "(SELECT count(*) FROM daybook.sagas WHERE state = 'completed') = 2 AND NOT EXISTS (SELECT FROM daybook.queued_commands)")
	check(t, app.WaitIdle(t.Context()))
	for id, want := range map[string]string{"sent": "reserve;take;", "delayed": "", "queued": "", "surviving": "release;count;"} {
		if got, err := moves.Load(t.Context(), id); got.State != want {
			t.Errorf("%s: got the moves %q, %v, want %q", id, got.State, err, want)
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if want := []string{"reserve", "take"}; !slices.Equal(calls, want) {
		t.Errorf("got the calls %q, want %q", calls, want)
	}
}

// Jobs and the deadlines of sagas start only if they can lock their timer.
func TestLostClaimOfATimerIsFenced(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	b := &pgx.Batch{}
	timers.Set(b, "daybook", nil, []timers.Setting{{Queue: "jobs", Name: "report"}})
	check(t, c.pool.SendBatch(t.Context(), b).Close())
	claim := func(owner string) []timers.Timer {
		claimed, err := timers.Claim(t.Context(), c.pool, timers.ClaimRequest{Schema: "daybook", Queue: "jobs", Owner: owner, Limit: 1, Lease: time.Hour})
		if err != nil || len(claimed) != 1 {
			t.Fatalf("got %v, %v, want one timer", claimed, err)
		}
		return claimed
	}
	standby := c.standby(nil)
	c.disconnect(standby)
	lost := claim("first")
	c.promote(standby)
	current := claim("second")
	check(t, pgx.BeginFunc(t.Context(), c.pool, func(tx pgx.Tx) error {
		owned, err := timers.LockOwned(t.Context(), tx, "daybook", slices.Concat(lost, current))
		if len(owned) != 1 || owned[0].Token != current[0].Token {
			t.Errorf("got %+v, want only the claim on the new primary", owned)
		}
		return err
	}))
}
