package e2e_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type prepaid struct{ Order string }

func newPrepaid(e saga.Event[apptest.Placed]) prepaid { return prepaid{e.Stream.ID} }

// paidFor maps a payment in the stream "1" or "for-1" to order 1.
func paidFor(e saga.Event[apptest.Paid]) string { return strings.TrimPrefix(e.Stream.ID, "for-") }

func awaitPayment(name string, version int, start saga.Start[prepaid], key func(saga.Event[apptest.Paid]) string) saga.Definition {
	return saga.Define(saga.Process[prepaid]{
		Name: name, Version: version, Events: apptest.Events, Start: start,
		Steps: []saga.Step[prepaid]{{
			Name: "payment", Do: saga.Wait[prepaid](), Earlier: saga.CountEarlier, Deadline: 1000 * time.Hour,
			Succeeded: []saga.Answer[prepaid]{saga.OnKey(saga.KeyOf(key), func(s prepaid, _ saga.Event[apptest.Paid]) prepaid { return s })},
			Undo:      saga.Send(func(s prepaid) (string, apptest.Ship) { return "refund-" + s.Order, apptest.Ship{} }),
		}},
	})
}

func sendEach(t *testing.T, ctx context.Context, app *daybook.App, id string, commands ...any) {
	t.Helper()
	for _, c := range commands {
		_, err := app.Send(ctx, id, c)
		livetest.Check(t, err)
	}
}

const (
	dropCountsSQL = "SELECT concat_ws(' ', saga, cause, count) FROM daybook.saga_drops ORDER BY saga, cause"
	runStatesSQL  = "SELECT key || ' ' || state FROM daybook.sagas WHERE saga = 'prepay' ORDER BY key, run"
)

func wantColumn(t *testing.T, pool *pgxpool.Pool, sql string, want ...string) {
	t.Helper()
	if got := livetest.QueryColumn[string](t, pool, sql); !slices.Equal(got, want) {
		t.Errorf("%s:\n got %q\nwant %q", sql, got, want)
	}
}

// runSagaRelease runs a release until stop is called.
func runSagaRelease(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config, definitions ...saga.Definition) (app *daybook.App, stop func()) {
	t.Helper()
	cfg.MaxConns = apptest.FewConns
	app = daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Sagas(definitions...)
	livetest.Check(t, app.Migrate(t.Context()))
	return app, livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
}

func TestAnswerForAnOldVersionIsNotUnmatched(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	v1 := awaitPayment("prepay", 1, saga.StartOn(newPrepaid), paidFor)
	old, stop := runSagaRelease(t, pool, daybook.Config{}, v1)
	apptest.PlaceOrder(t, old, "1")
	livetest.Check(t, apptest.WaitIdle(t, old))
	stop()

	// An answer that reaches an old instance is not unmatched, although the newest version gives it another key.
	v2 := awaitPayment("prepay", 2, saga.StartOnEach(newPrepaid), func(saga.Event[apptest.Paid]) string { return "other" })
	app, _ := runSagaRelease(t, pool, daybook.Config{}, v1, v2)
	sendEach(t, t.Context(), app, "1", apptest.Pay{})
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantColumn(t, pool, "SELECT key FROM daybook.sagas WHERE state = 'completed'", "1")
	wantColumn(t, pool, dropCountsSQL)
}

type remindPayer struct {
	Person string `privacy:"subject"`
	Text   string `privacy:"personal"`
}

// endingTB collects the errors of its cleanup function.
type endingTB struct {
	testing.TB
	end    func()
	errors string
}

func (e *endingTB) Cleanup(f func())                  { e.end = f }
func (e *endingTB) Errorf(format string, args ...any) { e.errors += fmt.Sprintf(format, args...) }

func TestEveryKindOfSagaCountsItsDrops(t *testing.T) {
	t.Parallel()
	remind := func(name, to string) saga.Definition {
		return saga.After(name, time.Hour, apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, remindPayer) {
			return to, remindPayer{"ann", fmt.Sprint("pay ", e.Payload.Cents)}
		}), saga.Unless())
	}
	flow := func(name string, reaction saga.Reaction[prepaid]) saga.Definition {
		return saga.Define(saga.Flow[prepaid]{
			Name: name, Version: 1, Events: apptest.Events, Start: saga.StartOn(newPrepaid), Reactions: []saga.Reaction[prepaid]{reaction},
		})
	}
	idle := func(s prepaid, _ saga.Event[apptest.Placed], _ *saga.Effects) prepaid { return s }
	var log livetest.LogBuffer
	app := daybooktest.Start(t, daybook.Config{Logger: log.Logger(), Accept: []string{"saga-answer-unmatched:each"}}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		daybook.Handle(app, "remind", func(context.Context, string, remindPayer) (bus.Reply, error) { return bus.Reply{}, nil }, bus.CallsOut())
		app.Sagas(
			remind("remind", "ann"), remind("no-target", ""),
			flow("flow", saga.React(idle)),
			flow("collects", saga.ReactKey(saga.KeyOf(func(e saga.Event[apptest.Placed]) string { return e.Stream.ID }), idle)),
			flow("ends", saga.ReactKey(saga.KeyOf(paidFor).Earlier(saga.IgnoreEarlier), func(s prepaid, _ saga.Event[apptest.Paid], fx *saga.Effects) prepaid {
				fx.Complete()
				return s
			})),
			awaitPayment("paused", 1, saga.StartOn(newPrepaid), paidFor),
			awaitPayment("each", 1, saga.StartOnEach(newPrepaid), paidFor))
	})
	ctx := t.Context()
	operator := admin.Operator{DB: app.Pool, Actor: "operator", Reason: "test"}
	sendEach(t, ctx, app.App, "1", apptest.Place{Cents: 5})
	app.Settle(t)
	_, err := operator.Pause(ctx, admin.Of("paused", "1"))
	livetest.Check(t, err)
	app.Settle(t)
	sendEach(t, ctx, app.App, "1", apptest.Place{Cents: 5}, apptest.Pay{}, apptest.Pay{}, apptest.Place{Cents: 6})
	app.Settle(t)
	_, err = operator.Resume(ctx, admin.Of("paused", "1"), false)
	livetest.Check(t, err)
	app.Settle(t)
	wantColumn(t, app.Pool, dropCountsSQL, "each unmatched 2")
	wantColumn(t, app.Pool, "SELECT saga || ' ' || count(*) FROM daybook.sagas WHERE kind = 'held' GROUP BY saga ORDER BY saga",
		"ends 1", "flow 2", "no-target 3", "paused 2", "remind 2")
	wantColumn(t, app.Pool, "SELECT saga FROM daybook.saga_history WHERE text = 'order.paid, after the instance had ended'", "ends")

	sendEach(t, ctx, app.App, "for-nobody", apptest.Pay{})
	app.Settle(t)
	tb := &endingTB{TB: t}
	app.FailOnDrops(tb)
	tb.end()
	if want := `saga "paused" has answers for the keys ["nobody"]`; !strings.Contains(tb.errors, want) {
		t.Errorf("FailOnDrops reports %q, want %q", tb.errors, want)
	}
	if strings.Contains(tb.errors, `saga "each"`) {
		t.Errorf("FailOnDrops reports %q, want only the drops that are not accepted", tb.errors)
	}
	found, err := app.Findings(ctx)
	livetest.Check(t, err)
	if !slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.ID() == "saga-answer-unmatched:each" && f.Accepted }) {
		t.Errorf("got the findings %v, want the accepted one too", found)
	}
}

func TestAnswerBeforeItsStartCountsOrIsHeld(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx := t.Context()
	var log livetest.LogBuffer
	var hours atomic.Int64
	cfg := daybook.Config{Logger: log.Logger(), Clock: func() time.Time { return time.Now().Add(time.Duration(hours.Load()) * time.Hour) }}
	prepay := awaitPayment("prepay", 1, saga.StartOn(newPrepaid), paidFor)
	app, stop := runSagaRelease(t, pool, cfg, prepay)
	place := apptest.Place{Cents: 5}

	sendEach(t, ctx, app, "for-old", apptest.Pay{})
	hours.Store(2)
	sendEach(t, ctx, app, "again", place)
	for _, id := range []string{"for-stored", "same", "for-again", "for-again", "for-never", "for-deleted"} {
		sendEach(t, ctx, app, id, apptest.Pay{})
	}
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantColumn(t, pool, "SELECT sequence FROM daybook.lagging_identities()")
	_, err := app.DeleteStream(ctx, eventstore.NewStreamID("order", "for-deleted"), "operator", "test")
	livetest.Check(t, err)
	stop()

	app, stop = runSagaRelease(t, pool, cfg, prepay)
	for _, id := range []string{"old", "stored", "same"} {
		sendEach(t, ctx, app, id, place)
	}
	write := func(id string, event any) eventstore.Write {
		data, err := apptest.Events.Encode(event)
		livetest.Check(t, err)
		return eventstore.To(eventstore.NewStreamID("order", id), eventstore.AnyVersion, data)
	}
	_, err = app.Store().Append(ctx, write("for-one-batch", apptest.Paid{}), write("one-batch", apptest.Placed{Cents: 5}))
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	sendEach(t, ctx, app, "again", place)
	livetest.Until(t, pool, "the second run holds the payment", "SELECT EXISTS (SELECT FROM daybook.sagas WHERE run = 2 AND stuck_text LIKE '%an earlier run%')")
	stop()
	wantColumn(t, pool, runStatesSQL, "again completed", "again running", "old completed", "one-batch completed", "same completed", "stored completed")
	wantColumn(t, pool, "SELECT key FROM daybook.saga_inputs ORDER BY run", "never", "again")

	hours.Store(27)
	runSagaRelease(t, pool, cfg, prepay) // a manager cleans up when it starts
	livetest.Until(t, pool, "the answer has expired", "SELECT count(*) = 0 FROM daybook.saga_inputs WHERE run = 0")
	wantColumn(t, pool, dropCountsSQL, "prepay unmatched 1")
}

func redrivePrepay(t *testing.T, pool *pgxpool.Pool) {
	t.Helper()
	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "saga-prepay"}), deadletter.Options{Actor: "operator", Reason: "test"})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the event is redriven", "SELECT count(*) = 0 FROM daybook.parked")
}

func TestAnswerThatItsStartHasOvertakenCounts(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	key := func(e saga.Event[apptest.Paid]) string {
		if !repaired.Load() {
			panic("broken")
		}
		return paidFor(e)
	}
	pool := pgtest.New(t)
	app, _ := runSagaRelease(t, pool, oneAttempt(), awaitPayment("prepay", 1, saga.StartOn(newPrepaid), key))
	sendEach(t, t.Context(), app, "for-1", apptest.Pay{})
	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, pool, "the order has overtaken the parked payment",
		"SELECT EXISTS (TABLE daybook.sagas) AND EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')")

	repaired.Store(true)
	redrivePrepay(t, pool)
	wantColumn(t, pool, runStatesSQL, "1 completed")
}

func TestPrecedingAnswersOutlastAParkedStart(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	prepay := awaitPayment("prepay", 1, saga.StartOn(func(e saga.Event[apptest.Placed]) prepaid {
		if !repaired.Load() {
			panic("broken")
		}
		return newPrepaid(e)
	}), paidFor)
	pool := pgtest.New(t)
	app, stop := runSagaRelease(t, pool, oneAttempt(), prepay)
	sendEach(t, t.Context(), app, "for-stale", apptest.Pay{})
	sendEach(t, t.Context(), app, "for-1", slices.Repeat([]any{apptest.Pay{}}, 105)...)
	livetest.Check(t, apptest.WaitIdle(t, app))
	apptest.PlaceOrder(t, app, "1")
	livetest.Until(t, pool, "the order is parked", "SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')")
	stop()

	livetest.Exec(t, pool, "UPDATE daybook.saga_inputs SET arrived_at = now() - interval '2 days' WHERE key = 'stale'")
	runSagaRelease(t, pool, daybook.Config{Clock: func() time.Time { return time.Now().Add(72 * time.Hour) }}, prepay)
	livetest.Until(t, pool, "the cleanup has run", "SELECT count(*) = 0 FROM daybook.saga_inputs WHERE key = 'stale'")
	repaired.Store(true)
	redrivePrepay(t, pool)
	wantColumn(t, pool, runStatesSQL, "1 completed")
	wantColumn(t, pool, "SELECT count(*)::text FROM daybook.saga_inputs", "5") // a run examines 100
}

func TestAdoptionNamesTheAnswersThatItLeavesBehind(t *testing.T) {
	t.Parallel()
	prepay := awaitPayment("prepay", 1, saga.StartOn(newPrepaid), paidFor)
	var log livetest.LogBuffer
	old, _ := runSagaRelease(t, pgtest.New(t), daybook.Config{}, prepay)
	shared, _ := runSagaRelease(t, pgtest.New(t), daybook.Config{Tenants: true, Logger: log.Logger()}, prepay)
	sendEach(t, t.Context(), old, "for-812", apptest.Pay{})
	livetest.Check(t, apptest.WaitIdle(t, old))
	livetest.Check(t, shared.Tenants().Adopt(t.Context(), "acme", old))
	if want := "saga=prepay count=1 latest_keys=[812]"; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, log.String())
	}
}
