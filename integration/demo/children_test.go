//go:build unix

package demo

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// The Fault of a part is "sold out", "slow", or "jammed", which fails its undo until the warehouse is repaired.
type (
	splitOrder struct {
		Parts   map[string]sellerPart
		LeftOut []string
	}
	sellerPart struct{ Fault string }
	tripBooked struct{}
	partPacked struct{ Seller string }
)

var childEvents = eventstore.NewCatalog(
	eventstore.TypeOf[splitOrder]("order.placed"), eventstore.TypeOf[partPacked]("order.packed"), eventstore.TypeOf[tripBooked]("trip.booked"))

func callWith[S any](f func(state S, item string) error) saga.Command[S] {
	return saga.Call(func(_ context.Context, s S, in saga.Invocation) (int, error) { return 0, f(s, in.Item) }, nil)
}

func succeeds[S any]() saga.Command[S] { return callWith(func(S, string) error { return nil }) }

func splitOrderSaga(repaired *atomic.Bool) saga.Definition {
	reserve := callWith(func(p sellerPart, sku string) error {
		if p.Fault == "sold out" && sku == "tea" {
			return bus.Refuse("sold_out", errors.New("no tea is left"))
		}
		return nil
	})
	release := callWith(func(p sellerPart, _ string) error {
		if p.Fault == "jammed" && !repaired.Load() {
			return bus.Permanent(errors.New("warehouse API: 503"))
		}
		return nil
	})
	label := callWith(func(p sellerPart, _ string) error {
		if p.Fault == "jammed" {
			return bus.Refuse("no_route", errors.New("the carrier does not serve this address"))
		}
		return nil
	})
	bySeller := saga.ItemKeyOf(func(e saga.Event[partPacked]) (key, item string) { return e.Stream.ID, e.Payload.Seller })
	fulfil := []saga.Step[sellerPart]{
		{Name: "reserve", Each: func(sellerPart) []string { return []string{"cup", "tea"} }, Do: reserve, Undo: release},
		{
			Name: "pack", If: func(p sellerPart) bool { return p.Fault == "slow" }, Do: saga.Wait[sellerPart](), Earlier: saga.CountEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[sellerPart]{saga.OnKey(bySeller, func(p sellerPart, _ saga.Event[partPacked]) sellerPart { return p })},
		},
		{Name: "label", Do: label, Undo: succeeds[sellerPart]()},
	}
	return saga.Define(saga.Process[splitOrder]{
		Name: "order", Version: 1, Events: childEvents,
		Start: saga.StartOn(func(e saga.Event[splitOrder]) splitOrder { return e.Payload }),
		Steps: []saga.Step[splitOrder]{
			{
				Name: "seller", Each: func(o splitOrder) []string { return slices.Sorted(maps.Keys(o.Parts)) }, Optional: true,
				Do: saga.Child(func(o *splitOrder) *map[string]sellerPart { return &o.Parts }, fulfil),
				OnItemRefusal: func(o splitOrder, seller, _ string) splitOrder {
					o.LeftOut = append(slices.Clone(o.LeftOut), seller)
					return o
				},
			},
			{Name: "charge", Do: succeeds[splitOrder](), Pivot: true},
		},
	})
}

func tripSaga() saga.Definition {
	type steps = []saga.Step[tripBooked]
	ok := succeeds[tripBooked]()
	confirm := callWith(func(tripBooked, string) error { return bus.Permanent(errors.New("hotel API: 503")) })
	return saga.Define(saga.Process[tripBooked]{
		Name: "trip", Version: 1, Events: childEvents,
		Start: saga.StartOn(func(e saga.Event[tripBooked]) tripBooked { return e.Payload }),
		Steps: steps{
			{Name: "pay", Do: ok, Pivot: true},
			{Name: "book", Together: steps{
				{Name: "flight", Steps: steps{{Name: "seat", Do: ok}, {Name: "ticket", Do: ok}}},
				{Name: "hotel", Steps: steps{{Name: "room", Do: ok}, {Name: "confirm", Do: confirm}, {Name: "voucher", Do: ok}}},
			}},
			{Name: "mail", Do: ok},
		},
	})
}

func TestConsoleShowsChildrenAsATree(t *testing.T) {
	var repaired atomic.Bool
	db := postgrestest.Empty(t)
	app := daybook.New(db, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(app.Close)
	app.Sagas(splitOrderSaga(&repaired), tripSaga())
	check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	const markup = `<img src=x>:50%`
	many := map[string]sellerPart{markup: {"jammed"}, longKey + longKey: {"sold out"}}
	for n := len(many); n < 50; n++ {
		many[fmt.Sprintf("seller-%02d", n)] = sellerPart{map[int]string{0: "slow", 1: "sold out"}[n%10]}
	}
	for key, event := range map[string]any{
		"three": splitOrder{Parts: map[string]sellerPart{"acme": {}, "bolt": {"sold out"}, "cork": {"jammed"}}},
		"many":  splitOrder{Parts: many},
		"rome":  tripBooked{},
	} {
		data, err := childEvents.Encode(event)
		check(t, err)
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", key), eventstore.AnyVersion, data))
		check(t, err)
	}
	ui, err := console.New(app, console.Config{Authorize: admit(console.User{Name: "ann", Role: console.Operator, Payloads: true})})
	check(t, err)
	t.Cleanup(ui.Close)
	server := httptest.NewServer(ui)
	t.Cleanup(server.Close)
	b := startBrowser(t, server.URL+"/")
	livetest.Until(t, db, "all instances are stuck and at rest", `
SELECT count(*) = 3 AND NOT EXISTS (SELECT FROM daybook.saga_commands WHERE replied_at IS NULL) FROM daybook.sagas WHERE stuck <> ''`)

	b.open("saga?saga=order&key=three")
	b.see("#tree details:not([open]) > summary", `^acme\s+done`)
	b.see("#tree details:not([open]) > summary", `^bolt\s+left out\s+refused at reserve:bolt:tea with code sold_out`)
	b.see("#tree details[open] > summary", `^cork\s+stuck`)
	b.see("#tree .line", `^tea\s+stuck[^]*warehouse API: 503`)
	b.see("#steps .step", `Children: .*1 stuck`)
	b.inspect("children-three")
	repaired.Store(true)
	b.click(`#tree a[href$="step=seller%3Acork"]`, "^Retry")
	b.fill("#reason", "the warehouse is back")
	b.inspect("children-confirm")
	b.click("#confirm", "")
	b.see(".heading .badge", "^completed$")
	b.see("#tree details:not([open]) > summary", `^cork\s+left out`)
	b.inspect("children-completed")

	b.open("saga?saga=trip&key=rome")
	b.see("#steps li.parallel", `^hotel\s+stuck`)
	b.see("#tree details:not([open]) > summary", `^flight\s+done`)
	b.see("#tree .line", `^voucher\s+not started`)
	b.see("#explanation a.button", "^Record result of confirm$")
	b.see("#explanation p", "choose Record result")
	b.inspect("children-trip")

	b.open("saga?saga=order&key=many")
	b.see("#tree details[open] > summary strong", "^"+markup+"$")
	b.inspect("children-many")
	b.click("#tree a", `^Show \d+ more`)
	b.until("all children", `document.querySelectorAll("#tree > ul > li > details > ul > li > details").length == 50`)

	b.open("sagas?state=all")
	b.see("main td", `^pay → flight \(seat → ticket\) \+ hotel \(room → confirm → voucher\) → mail$`)
	b.inspect("children-sagas")
	for name, inner := range map[string]string{"order": "^reserve$", "trip": "^voucher$"} {
		b.open("sagas?saga=" + name)
		b.see("#steps ol ol strong", inner)
		b.inspect("children-outline-" + name)
	}
}
