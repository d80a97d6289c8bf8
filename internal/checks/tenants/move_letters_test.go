package tenants

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// moveGate holds up a handler, and with it the move that waits for its projection.
type moveGate struct {
	reached, opened chan struct{}
	reach, open     func()
}

func newMoveGate(t *testing.T) *moveGate {
	g := &moveGate{reached: make(chan struct{}), opened: make(chan struct{})}
	g.reach = sync.OnceFunc(func() { close(g.reached) })
	g.open = sync.OnceFunc(func() { close(g.opened) })
	return g
}

func (g *moveGate) pass(ctx context.Context) error {
	g.reach()
	select {
	case <-g.opened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// moveUntil starts a move of acme, and returns once the gate holds it up. finish opens the gate and waits for the move.
func moveUntil(t *testing.T, s *daybook.Shards, shard string, g *moveGate) (finish func() error) {
	t.Helper()
	done := make(chan error, 1)
	go func() { done <- s.Move(t.Context(), "acme", shard) }()
	finish = sync.OnceValue(func() error {
		g.open()
		return <-done
	})
	t.Cleanup(func() { _ = finish() })
	select {
	case <-g.reached:
	case err := <-done:
		done <- err
		t.Fatalf("the move has ended before the gate: %v", err)
	}
	return finish
}

// A projection and a reactor fail at each payment, and the shipment waits behind it.
func TestDeadLettersMoveWithTheirEffects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	for _, pool := range pools {
		livetest.Exec(t, pool, `CREATE TABLE public.effects (name text)`)
	}
	var repaired atomic.Bool
	gate := newMoveGate(t)
	mail := func(ctx context.Context, tx pgx.Tx, name string) error {
		if projection.Replaying(ctx) {
			return nil
		}
		_, err := tx.Exec(ctx, `INSERT INTO public.effects VALUES ($1)`, name)
		return err
	}
	cfg := moveConfig(t)
	cfg.Projections.Attempts = 1
	cfg.Sagas.Attempts = 1
	cfg.Accept = []string{"deletion-unchecked"}
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.Projection{Name: "mails", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[apptest.Placed]) error {
				if app.Shard() == "s2" {
					return gate.pass(ctx)
				}
				return nil
			}),
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Paid]) error {
				if !repaired.Load() {
					return errors.New("no address")
				}
				return mail(ctx, tx, "receipt "+e.Stream.ID)
			}),
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Shipped]) error {
				return mail(ctx, tx, "notice "+e.Stream.ID)
			}),
		}})
		app.Sagas(saga.NewReactor("gifts", apptest.Events, saga.When(func(e saga.Event[apptest.Paid]) (string, apptest.Place) {
			if !repaired.Load() {
				panic("no address")
			}
			return "gift." + e.Stream.ID, apptest.Place{Cents: 1}
		})))
	})
	send := func(id string, commands ...any) {
		t.Helper()
		for _, command := range commands {
			_, err := s.Send(acme, id, command)
			livetest.Check(t, err)
		}
	}
	operator := deadletter.Options{Actor: "ops", Reason: "test"}
	// resolve redrives or discards both dead letters of an order.
	resolve := func(pool *pgxpool.Pool, id string, discard bool) {
		t.Helper()
		letters, err := letteradmin.New(pool, deadletter.Config{})
		livetest.Check(t, err)
		for _, consumer := range []string{"mails", "saga-gifts"} {
			if key := deadletter.Sequence(consumer, 1, "", "order-acme/"+id); discard {
				_, err = letters.Discard(acme, key, operator)
			} else {
				_, err = letters.Redrive(acme, key, operator)
			}
			livetest.Check(t, err)
		}
		livetest.Until(t, pool, "the keys are released", `SELECT count(*) = 0 FROM daybook.parked WHERE sequence = $1`, "order-acme/"+id)
	}
	const lettersSQL = `
SELECT concat_ws(' ', l.consumer, l.sequence, l.type, l.errors::text ~ 'no address|panicked', p.queued)
  FROM daybook.letters l JOIN daybook.parked p USING (consumer, sequence) WHERE l.state = 'parked' ORDER BY 1`
	wantLetters := func(pool *pgxpool.Pool) {
		t.Helper()
		want := []string{"mails order-acme/kept order.paid t 1", "saga-gifts order-acme/kept order.paid t 0"}
		if got := livetest.QueryColumn[string](t, pool, lettersSQL); !slices.Equal(got, want) {
			t.Fatalf("got the dead letters %q, want %q", got, want)
		}
	}

	send("redriven", apptest.Place{Cents: 1}, apptest.Pay{}, apptest.Ship{})
	send("discarded", apptest.Place{Cents: 1}, apptest.Pay{}, apptest.Ship{})
	send("kept", apptest.Place{Cents: 1}, apptest.Pay{})
	livetest.Until(t, pools["s1"], "each payment has two dead letters", `SELECT count(*) = 6 FROM daybook.parked WHERE state = 'parked'`)
	repaired.Store(true) // the target would now apply the events, as a replay

	finish := moveUntil(t, s, "s2", gate)
	send("kept", apptest.Ship{})
	resolve(pools["s1"], "redriven", false)
	resolve(pools["s1"], "discarded", true)
	_, err := s.Apps()["s1"].DeleteStream(acme, eventstore.NewStreamID("order", "discarded"), "ops", "test")
	wantIs(t, err, eventstore.ErrTenantMoved) // the target's copy would outlast the deletion
	livetest.Check(t, finish())
	wantLetters(pools["s2"])

	livetest.Check(t, s.Move(acme, "acme", "s1"))
	wantLetters(pools["s1"])
	resolve(pools["s1"], "kept", false)
	livetest.Check(t, s.WaitIdle(acme))
	const effectsSQL = `SELECT name FROM public.effects UNION ALL SELECT stream_id FROM daybook.events WHERE stream_id LIKE '%gift%'`
	got := slices.Concat(livetest.QueryColumn[string](t, pools["s1"], effectsSQL), livetest.QueryColumn[string](t, pools["s2"], effectsSQL))
	slices.Sort(got)
	want := []string{
		"notice discarded", "notice kept", "notice redriven", "order-acme/gift.kept", "order-acme/gift.redriven", "receipt kept", "receipt redriven",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the effects %q, want %q", got, want)
	}
}

// The events have one time, so the target takes them for one append. It must not run that again for each dead letter.
func TestManyDeadLettersMoveInOnePass(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const orders = 30
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	var runs atomic.Int64
	cfg, frozen := moveConfig(t), time.Now()
	cfg.Clock = func() time.Time { return frozen }
	cfg.Projections.Classify = func(error) eventstore.FailureKind { return eventstore.Permanent }
	s, acme := moveStart(t, pools, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(projection.Projection{Name: "mails", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error {
				if app.Shard() == "s2" {
					runs.Add(1)
				}
				return nil
			}),
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Paid]) error { return errors.New("no address") }),
		}})
	})
	for _, command := range []any{apptest.Place{Cents: 1}, apptest.Pay{}} {
		for i := range orders {
			_, err := s.Send(acme, strconv.Itoa(i), command)
			livetest.Check(t, err)
		}
	}
	const parkedSQL = `SELECT count(*) = $1 FROM daybook.parked WHERE state = 'parked'`
	livetest.Until(t, pools["s1"], "each payment is a dead letter", parkedSQL, orders)
	livetest.Check(t, s.Move(acme, "acme", "s2"))
	livetest.Until(t, pools["s2"], "the dead letters have moved", parkedSQL, orders)
	if got := runs.Load(); got < orders || got > 3*orders {
		t.Errorf("the target ran the handler %d times for %d events", got, orders)
	}
}

// The source cannot store the end of the instance, so the reply with the provider's result becomes a dead letter.
func TestDeadLetterOfAReplyMoves(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type charge struct{ Receipt string }
	var calls atomic.Int32
	billing := saga.Define(saga.Process[charge]{
		Name: "billing", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(saga.Event[apptest.Placed]) charge { return charge{} }),
		Steps: []saga.Step[charge]{{Name: "charge", Pivot: true, Do: saga.Call(
			func(context.Context, charge, saga.Invocation) (string, error) {
				calls.Add(1)
				return "receipt 7", nil
			},
			func(_ charge, receipt string) charge { return charge{receipt} })}},
	})
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	cfg := moveConfig(t)
	cfg.Sagas.Attempts = 1
	s, acme := moveStart(t, pools, cfg, apptest.WithSagas(billing))
	moveFail(t, pools["s1"], "sagas", "ended_at IS NOT NULL")
	livetest.Check(t, shardsPlace(acme, s, "acme", "1"))
	const parkedSQL = `SELECT count(*) = 1 FROM daybook.letters WHERE consumer = 'saga-billing-replies' AND state = 'parked' AND errors::text LIKE '%broken%'`
	livetest.Until(t, pools["s1"], "the reply is a dead letter", parkedSQL)

	livetest.Check(t, s.Move(acme, "acme", "s2"))
	if !livetest.QueryValue[bool](t, pools["s2"], parkedSQL) {
		t.Fatal("the target lacks the dead letter, or its error")
	}
	letters, err := letteradmin.New(pools["s2"], deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(acme, deadletter.Matching(deadletter.Filter{Consumer: "saga-billing-replies"}), deadletter.Options{Actor: "ops"})
	livetest.Check(t, err)
	livetest.Until(t, pools["s2"], "the instance ends with the result", `
SELECT EXISTS (SELECT FROM daybook.sagas WHERE ended_at IS NOT NULL AND position('receipt 7'::bytea IN data) > 0)`)
	if n := calls.Load(); n != 1 {
		t.Errorf("the provider was called %d times, want once", n)
	}
}
