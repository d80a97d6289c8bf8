package main

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

type (
	// placedV1 is the first stored form of placed.
	placedV1 struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Euros    int64
		Day      int
	}
	placed struct {
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
		Cents    int64
		Day      int
	}
	paid    struct{}
	shipped struct{}

	pay  struct{}
	ship struct{}
)

var events = eventstore.NewCatalog(
	eventstore.TypeOf[placed]("order.placed", eventstore.Upcast(1, func(p placedV1) (placed, error) {
		return placed{p.Customer, p.Email, p.Euros * 100, p.Day}, nil
	})),
	eventstore.TypeOf[paid]("order.paid"), eventstore.TypeOf[shipped]("order.shipped"))

type order struct {
	Email    string
	Cents    int64
	Payments int
	Shipped  bool
}

func (o order) evolve(event any) order {
	switch e := event.(type) {
	case placed:
		o.Email, o.Cents = e.Email, e.Cents
	case paid:
		o.Payments++
	case shipped:
		o.Shipped = true
	}
	return o
}

func fold[E any](o order, e projection.Event[E]) order { return o.evolve(e.Payload) }

// orderView returns a view with four segments. Versions after the first must be activated by an operator.
func orderView(name string, version int) projection.View[string, order] {
	return projection.View[string, order]{
		Name: name, Version: version, CompatibleWith: version - 1, Events: events, Segments: 4, ManualSwitch: version > 1,
		Folds: []projection.Fold[string, order]{
			projection.On(projection.ByStream, fold[placed]), projection.On(projection.ByStream, fold[paid]), projection.On(projection.ByStream, fold[shipped]),
		},
	}
}

// revenue sums the orders in each seven-day window, and stores the sum when the window fires.
var revenue = window.New(window.Config[int64]{
	Name: "revenue", Version: 1, Events: events, Windows: window.Tumbling(7 * 24 * time.Hour).Offset(0), Late: window.CountLate,
	Folds: []window.Fold[int64]{window.On(
		func(e projection.Event[placed]) (string, time.Time) {
			return "all", time.Date(2026, time.January, e.Payload.Day, 12, 0, 0, 0, time.UTC)
		},
		func(sum int64, e projection.Event[placed]) (int64, error) { return sum + e.Payload.Cents, nil },
	)},
	OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int64]) error {
		_, err := tx.Exec(ctx, "INSERT INTO public.fired VALUES ($1)", r.Value)
		return err
	},
})

type checkoutState struct{ Order string }

// checkout pays an order, and then waits for its shipment.
var checkout = saga.Define(saga.Process[checkoutState]{
	Name: "checkout", Version: 1, Events: events,
	Start: saga.StartOn(func(e saga.Event[placed]) checkoutState { return checkoutState{e.Stream.ID} }).HoldSecond(),
	Steps: []saga.Step[checkoutState]{{
		Name: "pay", Do: saga.Send(func(s checkoutState) (string, pay) { return s.Order, pay{} }),
		Undo: saga.Send(func(s checkoutState) (string, pay) { return s.Order, pay{} }), Deadline: time.Hour,
		Succeeded: []saga.Answer[checkoutState]{saga.OnKey(
			saga.KeyOf(func(e saga.Event[shipped]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier),
			func(s checkoutState, _ saga.Event[shipped]) checkoutState { return s })},
	}},
})

func register(app *daybook.App) *aggregate.Repository[order, any] {
	orders := daybook.Aggregate(app, aggregate.Define("order", order.evolve, events), app.Snapshots(snapshot.Every(1)))
	daybook.Command(app, "order.pay", orders, func(pay, order) ([]any, error) { return []any{paid{}}, nil })
	daybook.Command(app, "order.ship", orders, func(ship, order) ([]any, error) { return []any{shipped{}}, nil })
	app.Project(orderView("orders", 1), orderView("orders", 2), orderView("copies", 1), revenue)
	app.Sagas(saga.FromBeginning(checkout))
	return orders
}
