// Command flatsaga runs orders through a saga without children. It uses only the public API, so that it also builds with
// an earlier commit.
package main

import (
	"context"
	"log"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/bench/sagaturns"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	order    struct{ ID, Receipt string }
	placed   struct{}
	reserve  struct{}
	reserved struct{}
)

var (
	orderEvents = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"))
	stockEvents = eventstore.NewCatalog(eventstore.TypeOf[reserved]("stock.reserved"))
)

func (order) skus() []string { return []string{"cup", "pot", "tea"} }

func (o order) reserve(sku string) (string, reserve) { return o.ID + sku, reserve{} }

func (o order) charged(receipt string) order {
	o.Receipt = receipt
	return o
}

func charge(_ context.Context, _ order, in saga.Invocation) (string, error) { return in.Key, nil }

func register(app *daybook.App) {
	orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ placed) int { return n + 1 }, orderEvents))
	stock := daybook.Aggregate(app, aggregate.Define("stock", func(n int, _ reserved) int { return n + 1 }, stockEvents))
	daybook.Command(app, "order.place", orders, func(sagaturns.Place, int) ([]placed, error) { return []placed{{}}, nil })
	daybook.Command(app, "stock.reserve", stock, func(reserve, int) ([]reserved, error) { return []reserved{{}}, nil })
	app.Sagas(saga.Define(saga.Process[order]{
		Name: "order", Version: 1, Events: eventstore.Join(orderEvents, stockEvents),
		Start: saga.StartOn(func(e saga.Event[placed]) order { return order{ID: e.Stream.ID} }),
		Steps: []saga.Step[order]{
			{
				Name: "reserve", Each: order.skus, Do: saga.SendEach(order.reserve), Undo: saga.SendEach(order.reserve), Deadline: time.Hour,
				Succeeded: []saga.Answer[order]{saga.On(func(o order, _ saga.Event[reserved]) order { return o })},
			},
			{Name: "charge", Do: saga.Call(charge, order.charged), Pivot: true},
		},
	}))
}

func main() {
	if err := sagaturns.Serve(context.Background(), register); err != nil {
		log.Fatal(err)
	}
}
