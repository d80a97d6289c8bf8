// Package effects holds programs as a user of release 748c820b wrote them. Do not adapt them to a later library.
package effects

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	Join   struct{}
	Joined struct{}

	Fee     struct{ Member string }
	Collect struct{}
	Refund  struct{}
)

var (
	memberEvents = eventstore.NewCatalog(eventstore.TypeOf[Joined]("member.joined"))
	memberType   = aggregate.Define("member", func(n int, _ Joined) int { return n + 1 }, memberEvents)
)

var joiningFee = saga.Define(saga.Process[Fee]{
	Name: "fee", Version: 1, Events: memberEvents,
	Start: saga.StartOn(func(e saga.Event[Joined]) Fee { return Fee{e.Stream.ID} }),
	Steps: []saga.Step[Fee]{{
		Name: "collect",
		Do:   saga.Send(func(f Fee) (string, Collect) { return f.Member, Collect{} }),
		Undo: saga.Send(func(f Fee) (string, Refund) { return f.Member, Refund{} }),
	}},
})

// The handler charges a card, which Daybook cannot see. Its error then counts as a refusal only because of its type.
func TestChargeBeforeARecognizedErrorIsUndone(t *testing.T) {
	var refunded atomic.Bool
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		daybook.Command(app, "member.join", daybook.Aggregate(app, memberType), func(Join, int) ([]Joined, error) { return []Joined{{}}, nil })
		daybook.Handle(app, "fee.collect", func(context.Context, string, Collect) (bus.Reply, error) {
			return bus.Reply{}, fmt.Errorf("store the receipt: %w", aggregate.ErrExists)
		}, bus.WithoutKey())
		daybook.Handle(app, "fee.refund", func(context.Context, string, Refund) (bus.Reply, error) {
			refunded.Store(true)
			return bus.Reply{}, nil
		}, bus.WithoutKey())
		app.Sagas(joiningFee)
	})
	if _, err := app.Send(t.Context(), "ada", Join{}); err != nil {
		t.Fatal(err)
	}
	app.Settle(t)
	fee, err := daybook.ReadSaga[Fee](t.Context(), app.App, "fee", "ada")
	if err != nil || fee.Status != saga.Compensated || fee.Steps[0].Status != saga.Refused {
		t.Fatalf("got %+v, %v; want a compensated saga with a refused step", fee, err)
	}
	if !refunded.Load() {
		t.Error("the charge was not refunded")
	}
}
