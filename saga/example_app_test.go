package saga_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// The events and commands of an order.
type (
	Placed  struct{}
	Paid    struct{}
	Shipped struct{}

	Place struct{}
	Pay   struct{}
	Ship  struct{}
)

var OrderEvents = eventstore.NewCatalog(eventstore.TypeOf[Placed]("order.placed"),
	eventstore.TypeOf[Paid]("order.paid"), eventstore.TypeOf[Shipped]("order.shipped"))

// Purchase is the state of an order.
type Purchase struct{ Paid, Shipped bool }

func (p Purchase) Evolve(e any) Purchase {
	switch e.(type) {
	case Paid:
		p.Paid = true
	case Shipped:
		p.Shipped = true
	}
	return p
}

func (Place) Decide(Purchase) ([]any, error) { return []any{Placed{}}, nil }
func (Pay) Decide(Purchase) ([]any, error)   { return []any{Paid{}}, nil }
func (Ship) Decide(Purchase) ([]any, error)  { return []any{Shipped{}}, nil }

// State is the state of one instance of Checkout.
type State struct{ Order string }

func (s State) pay() (string, Pay)   { return s.Order, Pay{} }
func (s State) ship() (string, Ship) { return s.Order, Ship{} }

var Checkout = saga.Define(saga.Process[State]{
	Name: "checkout", Version: 1, Events: OrderEvents,
	Start: saga.StartOn(func(e saga.Event[Placed]) State { return State{Order: e.Stream.ID} }),
	Steps: []saga.Step[State]{
		{Name: "pay", Do: saga.Send(State.pay), Pivot: true},
		{Name: "ship", Do: saga.Send(State.ship)},
	},
})

// The App starts an instance for each placed order. The instance pays for the order, and then ships it.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		orders := daybook.Aggregate(app, aggregate.Define("order", Purchase.Evolve, OrderEvents))
		daybook.Command(app, "order.place", orders, Place.Decide)
		daybook.Command(app, "order.pay", orders, Pay.Decide)
		daybook.Command(app, "order.ship", orders, Ship.Decide)
		app.Sagas(Checkout)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := app.Send(ctx, "812", Place{}); err != nil {
				return err
			}
			if err := app.WaitIdle(ctx); err != nil {
				return err
			}
			order, err := orders.Load(ctx, "812")
			if err != nil {
				return err
			}
			fmt.Printf("%+v\n", order.State)
			return nil
		})
	})
	// Output: {Paid:true Shipped:true}
}
