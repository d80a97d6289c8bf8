package e2e_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// heldRequest is the state of a saga, and the payload of its events, which need not be in the order's stream.
type (
	heldRequest   struct{ Order, Fails string }
	heldPlaced    heldRequest
	heldApproved  heldRequest
	heldCancelled heldRequest
)

var heldEvents = eventstore.NewCatalog(
	eventstore.TypeOf[heldPlaced]("held.placed"), eventstore.TypeOf[heldApproved]("held.approved"), eventstore.TypeOf[heldCancelled]("held.cancelled"))

func heldAnswer[E heldApproved | heldCancelled](fail func(place, fails string)) []saga.Answer[heldRequest] {
	key := saga.KeyOf(func(e saga.Event[E]) string {
		fail("key", heldRequest(e.Payload).Fails)
		return heldRequest(e.Payload).Order
	})
	return []saga.Answer[heldRequest]{saga.OnKey(key, func(s heldRequest, e saga.Event[E]) heldRequest {
		fail("fold", heldRequest(e.Payload).Fails)
		return s
	})}
}

func TestWaitsAndPausesOutlastDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var repaired atomic.Bool
	fail := func(place, fails string) {
		if place == fails && !repaired.Load() {
			panic("broken")
		}
	}
	type state = heldRequest
	call := saga.Call(func(context.Context, state, saga.Invocation) (int, error) { return 0, nil }, nil)
	afterReply := func(s state) bool {
		fail("reply", s.Fails)
		return false
	}
	var elapsed atomic.Int64
	cfg := oneAttempt()
	cfg.Clock = func() time.Time { return pastStart.Add(time.Duration(elapsed.Load())) }
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		app.Sagas(saga.Define(saga.Process[state]{
			Name: "held", Version: 1, Events: heldEvents, Start: saga.StartOn(func(e saga.Event[heldPlaced]) state { return state(e.Payload) }),
			CancelOn: heldAnswer[heldCancelled](fail), CancelRefused: call,
			Steps: []saga.Step[state]{
				{Name: "review", Do: saga.Wait[state](), Earlier: saga.CountEarlier, Succeeded: heldAnswer[heldApproved](fail), Deadline: time.Hour, NothingToUndo: "only waits"},
				{Name: "grace", Do: saga.Until(func(state) time.Time { return pastStart.Add(2 * time.Hour) })},
				{Name: "ship", Do: call, Pivot: true},
				{Name: "mail", Do: call, If: afterReply},
			},
		}))
	})
	ctx := t.Context()
	record := func(stream string, event any) {
		data, err := heldEvents.Encode(event)
		livetest.Check(t, err)
		_, err = app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("held", stream), eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	awaitInstances := func(n int, where string) { // Settle would fail at the dead letters
		t.Helper()
		livetest.Until(t, app.Pool, where, "SELECT count(*) = $1 FROM daybook.sagas WHERE "+where, n)
	}
	want := map[string]saga.Status{
		"fold": saga.Compensated, "key": saga.Compensated, "foreign": saga.Compensated, "behind": saga.Compensated,
		"discarded": saga.Completed, "approval": saga.Completed, "reply": saga.Completed, "healthy": saga.Completed,
	}
	for id := range want {
		record(id, heldPlaced{Order: id, Fails: id})
	}
	awaitInstances(len(want), "true")
	for id := range want {
		if id != "approval" {
			record(id, heldApproved{Order: id})
		}
	}
	app.Settle(t)
	record("approval", heldApproved{"approval", "fold"})
	record("fold", heldCancelled{"fold", "fold"})
	record("key", heldCancelled{"key", "key"})
	record("ticket", heldCancelled{"foreign", "fold"})
	record("ticket", heldCancelled{Order: "behind"})
	record("discarded", heldCancelled{"discarded", "fold"})
	elapsed.Store(int64(3 * time.Hour))
	awaitInstances(1, "key = 'healthy' AND state = 'completed'")
	livetest.Until(t, app.Pool, "the timers have fired or are held, and the reply has failed", `
SELECT NOT EXISTS (SELECT FROM daybook.timers WHERE visible_at < '2100-01-01') AND EXISTS (SELECT FROM daybook.letters WHERE consumer = $1)`, registry.SagaReplies("held"))

	read := func(id string) saga.Progress[state] {
		p, err := daybook.ReadSaga[state](ctx, app.App, "held", id)
		livetest.Check(t, err)
		return p
	}
	letterOf := map[string]uuid.UUID{}
	stuck, err := admin.List(ctx, app.Pool, admin.Filter{Saga: "held", Stuck: true})
	livetest.Check(t, err)
	for _, s := range stuck.Sagas {
		letterOf[s.Key] = s.Letter
	}
	for id := range want {
		held := id != "healthy"
		if p := read(id); (p.Status == saga.Running) != held || p.Stuck != held || p.Delayed != held || (letterOf[id] != uuid.Nil) != held {
			t.Errorf("order %s is %s, stuck %t, delayed %t, with the dead letter %s; want held up: %t", id, p.Status, p.Stuck, p.Delayed, letterOf[id], held)
		}
	}

	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	by := deadletter.Options{Actor: "ann", Reason: "test"}
	_, err = letters.Discard(ctx, deadletter.One(letterOf["discarded"]), by)
	livetest.Check(t, err)
	awaitInstances(1, "key = 'discarded' AND state = 'completed'")
	repaired.Store(true)
	for _, consumer := range []string{"saga-held", registry.SagaReplies("held")} {
		_, err = letters.Redrive(ctx, deadletter.Matching(deadletter.Filter{Consumer: consumer}), by)
		livetest.Check(t, err)
	}
	awaitInstances(len(want), "ended_at IS NOT NULL")
	app.Settle(t)
	for id, status := range want {
		if p := read(id); p.Status != status || p.Stuck || p.Delayed || p.CancelRefused {
			t.Errorf("order %s: got %+v, want it %s", id, p, status)
		}
	}
}

func TestRetryNowRepeatsNoSuccess(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type keyed struct{}
	var up atomic.Bool
	attempts := map[string]*atomic.Int32{"call": {}, "keyed": {}}
	successes := map[string]*atomic.Int32{"call": {}, "keyed": {}}
	provider := func(name string) func(context.Context) error {
		return func(context.Context) error {
			defer attempts[name].Add(1)
			if !up.Load() {
				return errProviderDown
			}
			successes[name].Add(1)
			return nil
		}
	}
	define := func(name string, do saga.Command[signup]) saga.Definition {
		return saga.Define(processOf(name, saga.Step[signup]{Name: "book", Do: do, Pivot: true, Retry: saga.Retry{Attempts: 9, Base: time.Minute, Cap: time.Minute}}))
	}
	var stopped daybook.Config
	inner.Of(&stopped).Commands = dispatch.Tuning{RetryClock: func() time.Time { return pastStart }, ExactRetryClock: true}
	app := startSignupWith(t, stopped, define("call", callOf(provider("call"))), func(app *daybook.App) {
		orders := daybook.Aggregate(app, apptest.OrderType)
		handleWith[keyed](app, "keyed", func(ctx context.Context) error {
			if err := provider("keyed")(ctx); err != nil {
				return err
			}
			_, err := orders.Handle(ctx, "1", apptest.Ship{}.Decide)
			return err
		})
		app.Sagas(define("keyed", sendTo[keyed]("a")))
	})
	operator, applied := operate(t, app)
	retry := func(want int32) {
		for name, n := range attempts {
			livetest.Eventually(t, name+" has failed", func() bool { return n.Load() == want-1 })
			applied(operator.Retry(t.Context(), admin.Of(name, "42"), "book"))
			livetest.Eventually(t, name+" is tried again", func() bool { return n.Load() >= want })
		}
	}
	retry(2)
	up.Store(true)
	retry(3)
	livetest.Until(t, app.Pool, "the sagas end", "SELECT count(*) = 2 FROM daybook.sagas WHERE state = 'completed'")
	app.Settle(t)
	for name, n := range successes {
		if n.Load() != 1 {
			t.Errorf("%s succeeded %d times, want once", name, n.Load())
		}
	}
}
