package console_test

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestSagaPageShowsCallsWithoutTheirPayloads(t *testing.T) {
	testscale.Long(t)
	d := newDepot(t)
	const label = "label 5521"
	buyLabel := func(context.Context, parcelState, saga.Invocation) (string, error) { return label, nil }
	ship := func(context.Context, parcelState, saga.Invocation) (int, error) {
		return 0, bus.Permanent(errors.New("the carrier is closed"))
	}
	d.install(func(app *daybook.App) {
		daybook.Aggregate(app, parcelType)
		app.Sagas(saga.Define(saga.Process[parcelState]{
			Name: "delivery", Version: 1, Events: parcelType.Catalog(),
			Start: saga.StartOn(func(e saga.Event[parcelOrdered]) parcelState { return parcelState{Content: e.Payload.Content} }),
			Steps: []saga.Step[parcelState]{
				{Name: "label", NothingToUndo: "labels expire", Do: saga.Call(buyLabel, func(p parcelState, id string) parcelState { p.ID = id; return p })},
				{Name: "ship", Do: saga.Call(ship, nil), Pivot: true},
			},
		}))
	})()
	d.order("1")
	address := d.await("sagas", "the carrier is closed").linkTo("saga?")
	key := livetest.QueryValue[string](t, d.pool, "SELECT target FROM daybook.saga_commands WHERE step = 'ship'")
	d.get(address).want(200, "Stuck at step ship", "label done", parcelContent, label)
	visit(t, d.app, viewer).get(address).want(200, "saga.delivery.v1.ship", "call with key "+key).lacks(parcelContent, label)
}
