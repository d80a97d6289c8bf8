package e2e_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type refundable struct {
	Person  string `privacy:"subject"`
	Payment string `privacy:"personal"`
}

func (o refundable) paid(id string) refundable {
	o.Payment = id
	return o
}

// refundingGateway holds each charge until it is released, and refunds only by the payment's ID.
type refundingGateway struct {
	began, release chan struct{}
	failsOnce      bool // the result then reaches the saga as a reply
	refusesOnce    bool // the first refund with an ID needs an operator's retry

	charges, refunds, withoutID atomic.Int32
}

func (g *refundingGateway) charge(ctx context.Context, _ refundable, in saga.Invocation) (string, error) {
	if in.Item == "declined" {
		return "", bus.Refuse("declined", errors.New("no funds"))
	}
	if g.charges.Add(1) == 1 && g.failsOnce {
		return "", bus.RetryAfter(time.Millisecond, errors.New("busy"))
	}
	close(g.began)
	select {
	case <-g.release:
		return "payment-7", nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

func (g *refundingGateway) refund(_ context.Context, o refundable, _ saga.Invocation) (struct{}, error) {
	if o.Payment != "payment-7" {
		g.withoutID.Add(1)
		return struct{}{}, bus.RetryAfter(30*time.Minute, errors.New("no such payment"))
	}
	if g.refunds.Add(1) == 1 && g.refusesOnce {
		return struct{}{}, bus.Refuse("locked", errors.New("the account is locked"))
	}
	return struct{}{}, nil
}

// saga returns a saga that charges the order with its name. The event Shipped stands for the request to cancel.
func (g *refundingGateway) saga(name string) saga.Definition {
	type answers = []saga.Answer[refundable]
	own := func(id string) string { return map[string]string{name: name}[id] }
	start := saga.StartOnKey(func(saga.Event[apptest.Placed]) refundable { return refundable{Person: "ann"} },
		saga.KeyOf(func(e saga.Event[apptest.Placed]) string { return own(e.Stream.ID) }))
	cancel := saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return own(e.Stream.ID) })
	step := saga.Step[refundable]{Name: "charge", Do: saga.Call(g.charge, refundable.paid), Undo: saga.Call(g.refund, nil), Deadline: time.Hour}
	switch name {
	case "optional":
		step.Optional = true
	case "sibling":
		step.Each = func(refundable) []string { return []string{"accepted", "declined"} }
	case "webhook":
		paid := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return own(e.Stream.ID) })
		step.Do = saga.Call(g.charge, nil)
		step.Succeeded = answers{saga.OnKey(paid, func(o refundable, _ saga.Event[apptest.Paid]) refundable { return o.paid("payment-7") })}
	case "flow":
		return saga.Define(saga.Flow[refundable]{Name: name, Version: 1, Events: apptest.Events, Start: start, Reactions: []saga.Reaction[refundable]{
			saga.React(func(o refundable, _ saga.Event[apptest.Placed], fx *saga.Effects) refundable {
				fx.Call("charge")
				return o
			}),
			saga.ReactCall("charge", g.charge, func(o refundable, id string, fx *saga.Effects) refundable {
				fx.Complete()
				return o.paid(id)
			}).WithUndo(step.Undo),
			saga.ReactKey(cancel, func(o refundable, _ saga.Event[apptest.Shipped], fx *saga.Effects) refundable {
				fx.UndoCall("charge")
				fx.Compensated()
				return o
			}),
		}})
	}
	return saga.Define(saga.Process[refundable]{
		Name: name, Version: 1, Events: apptest.Events, Start: start, Steps: []saga.Step[refundable]{step}, CancelRefused: step.Undo,
		CancelOn: answers{saga.OnKey(cancel, func(o refundable, _ saga.Event[apptest.Shipped]) refundable { return o })},
	})
}

func TestUndoSeesTheResultOfAnInterruptedCall(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	gateways := map[string]*refundingGateway{
		"cancel": {}, "reply": {failsOnce: true}, "operator": {}, "deadline": {}, "sibling": {}, "optional": {refusesOnce: true}, "flow": {}, "webhook": {},
	}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		for name, g := range gateways {
			g.began = make(chan struct{})
			g.release = make(chan struct{})
			app.Sagas(g.saga(name))
		}
	})
	operator := admin.Operator{DB: app.Pool, Actor: "ann", Reason: "test"}
	for name, g := range gateways {
		t.Run(name, func(t *testing.T) {
			check := func(_ any, err error) { livetest.Check(t, err) }
			await := func(rows string) {
				livetest.Until(t, app.Pool, rows, "SELECT EXISTS (SELECT FROM daybook."+rows+")", name)
			}
			expire := func(timer string) {
				condition := " WHERE name LIKE '%:' || $1 || ':%/" + timer + "'"
				await("timers" + condition)
				check(app.Pool.Exec(t.Context(), "UPDATE daybook.timers SET due_at = now(), visible_at = now()"+condition, name))
			}
			apptest.PlaceOrder(t, app.App, name)
			<-g.began
			switch name {
			case "operator":
				check(operator.Cancel(t.Context(), admin.Of(name, name)))
			case "deadline", "optional":
				expire("deadline")
			case "sibling":
				expire("settle")
			default:
				check(app.Send(t.Context(), name, apptest.Ship{}))
			}
			await("saga_commands WHERE saga = $1 AND direction = 'undo'")
			close(g.release)
			want := [2]int32{1, 0}
			switch name {
			case "webhook": // the ID arrives while the first refund waits for its retry
				await("operations WHERE type = 'saga.' || $1 || '.v1.charge.undo' AND failures > 0")
				check(app.Send(t.Context(), name, apptest.Pay{}))
				want = [2]int32{1, 1}
			case "optional":
				await("saga_history WHERE saga = $1 AND kind = 'stuck'")
				check(operator.Retry(t.Context(), admin.Of(name, name), ""))
				want = [2]int32{2, 0}
			}
			await("sagas WHERE saga = $1 AND ended_at IS NOT NULL AND waits_since IS NULL")
			if got := [2]int32{g.refunds.Load(), g.withoutID.Load()}; got != want {
				t.Errorf("got %d refunds with and without the ID, want %d", got, want)
			}
		})
	}
	app.Settle(t)
}
