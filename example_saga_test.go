package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// A resource is a seat or a room. At most one order holds it.
type (
	Resource      struct{ Holder string }
	Reserve       struct{ Order string }
	Release       struct{ Order string }
	HolderChanged struct{ Holder string }
)

func (Resource) Evolve(e HolderChanged) Resource { return Resource(e) }

func (c Reserve) Decide(r Resource) ([]HolderChanged, error) {
	if r.Holder != "" {
		return nil, errors.New("already reserved")
	}
	return []HolderChanged{{Holder: c.Order}}, nil
}

func (c Release) Decide(r Resource) ([]HolderChanged, error) {
	if r.Holder != c.Order {
		return nil, nil // a compensation must succeed when there is nothing to undo
	}
	return []HolderChanged{{Holder: ""}}, nil
}

var ResourceType = aggregate.Define("resource", Resource.Evolve,
	eventstore.NewCatalog(eventstore.TypeOf[HolderChanged]("resource.holder-changed")))

// Trip is the state of one saga instance. Each method returns an aggregate's ID and a command for it.
type Trip struct{ Order string }

func (t Trip) reserveSeat() (string, Reserve) { return "seat", Reserve(t) }
func (t Trip) releaseSeat() (string, Release) { return "seat", Release(t) }
func (t Trip) reserveRoom() (string, Reserve) { return "room", Reserve(t) }

// Booking reserves both the seat and the room for a placed order, or neither.
var Booking = saga.Define(saga.Process[Trip]{
	Name: "booking", Version: 1, Events: OrderEvents,
	Start: saga.StartOn(func(e saga.Event[Placed]) Trip { return Trip{Order: e.Stream.ID} }),
	Steps: []saga.Step[Trip]{
		{Name: "seat", Send: saga.Send(Trip.reserveSeat), Undo: saga.Send(Trip.releaseSeat)},
		{Name: "room", Send: saga.Send(Trip.reserveRoom), Pivot: true}, // nothing is undone after this step succeeds
	},
})

// When a step is refused, a saga compensates the earlier steps. Here the room is taken, so the saga releases the seat.
// OrderType is an aggregate whose command Place appends the event Placed.
func ExampleApp_Sagas() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{Strict: true})
	resources := daybook.Aggregate(app, ResourceType)
	daybook.Command(app, "resource.reserve", resources, Reserve.Decide)
	daybook.Command(app, "resource.release", resources, Release.Decide)
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Sagas(Booking)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err := app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "room", Reserve{Order: "41"}); err != nil {
			return err
		}
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		if err := app.WaitIdle(ctx); err != nil {
			return err
		}
		seat, err := resources.Load(ctx, "seat")
		if err != nil {
			return err
		}
		fmt.Printf("the seat changed hands %d times, and its holder is %q\n", seat.Version, seat.State.Holder)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: the seat changed hands 2 times, and its holder is ""
}
