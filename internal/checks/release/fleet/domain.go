package main

import (
	"context"
	"os"
	"sync/atomic"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type (
	booked struct {
		Plate, Depot string
		Cents        int64
	}
	returned struct{}

	book     booked
	giveBack struct{}
)

var plate = eventstore.UniqueKey{Name: "plate"}

var events = eventstore.NewCatalog(
	eventstore.TypeOf[booked]("rental.booked",
		eventstore.Tagged("depot", func(e booked) string { return e.Depot }),
		eventstore.Claims(plate, func(e booked) string { return e.Plate })),
	eventstore.TypeOf[returned]("rental.returned"))

// A rental's state is the number of its events.
var rentalType = aggregate.Define("rental", func(n int, _ any) int { return n + 1 }, events, aggregate.ClosedBy[returned]())

// depotTotal sums the bookings with one tag.
var depotTotal = aggregate.NewBoundary("depot", func(sum int64, e booked) int64 { return sum + e.Cents }, events)

// exitInFold makes the process exit at the next event of the view revenue.
var exitInFold atomic.Bool

// revenue sums the bookings of each depot.
var revenue = projection.View[string, int64]{
	Name: "revenue", Version: 1, Events: events,
	Folds: []projection.Fold[string, int64]{projection.On(
		func(e projection.Event[booked]) string { return e.Payload.Depot },
		func(sum int64, e projection.Event[booked]) int64 {
			if exitInFold.Load() {
				os.Exit(0)
			}
			return sum + e.Payload.Cents
		})},
}

// pickup is the state of the saga that charges a rental and then unlocks its car.
type pickup struct{ Rental, Receipt string }

func (f *fleet) register(app *daybook.App) {
	rentals := daybook.Aggregate(app, rentalType)
	f.rentals[app] = rentals
	daybook.Command(app, "rental.book", rentals, func(c book, _ int) ([]any, error) { return []any{booked(c)}, nil })
	daybook.Command(app, "rental.give-back", rentals, func(giveBack, int) ([]any, error) { return []any{returned{}}, nil })
	app.Project(revenue)
	app.Sagas(saga.Define(saga.Process[pickup]{
		Name: "pickup", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[booked]) pickup { return pickup{Rental: e.Stream.ID} }).HoldSecond(),
		Steps: []saga.Step[pickup]{
			{Name: "charge", NothingToUndo: "the test refuses no step", Do: saga.Call(f.charge, func(p pickup, receipt string) pickup {
				return pickup{p.Rental, receipt}
			})},
			{Name: "unlock", Pivot: true, Do: saga.Call(f.unlock, nil)},
		},
	}))
}

func (f *fleet) charge(ctx context.Context, p pickup, call saga.Invocation) (receipt string, err error) {
	return "receipt of " + eventstore.MetadataFrom(ctx).Tenant, f.recordCall(ctx, "charge", p, call)
}

// unlock never returns for the rental "slow" in `fleet begin`.
func (f *fleet) unlock(ctx context.Context, p pickup, call saga.Invocation) (struct{}, error) {
	err := f.recordCall(ctx, "unlock", p, call)
	if f.subcommand == "begin" && p.Rental == "slow" {
		<-ctx.Done()
		err = ctx.Err()
	}
	return struct{}{}, err
}

// recordCall stands for another service. It records each attempt of a step in the first shard.
func (f *fleet) recordCall(ctx context.Context, step string, p pickup, call saga.Invocation) error {
	_, err := f.east.Exec(ctx, "INSERT INTO public.calls VALUES ($1, $2, $3, $4, $5, $6)",
		eventstore.MetadataFrom(ctx).Tenant, p.Rental, step, call.Key, p.Receipt, f.subcommand)
	return err
}
