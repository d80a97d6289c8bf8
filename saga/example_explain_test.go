package saga_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// Booked starts the trip saga, which books a flight and a hotel.
type Booked struct{}

// The commands of a trip.
type (
	BookFlight   struct{}
	CancelFlight struct{}
	BookHotel    struct{}
)

// Trip is the state of the saga.
type Trip struct{ ID string }

func (t Trip) flight() (string, BookFlight)      { return t.ID, BookFlight{} }
func (t Trip) cancelled() (string, CancelFlight) { return t.ID, CancelFlight{} }
func (t Trip) hotel() (string, BookHotel)        { return t.ID, BookHotel{} }

var (
	trips     = eventstore.NewCatalog(eventstore.TypeOf[Booked]("trip.booked"))
	tripsSaga = saga.Define(saga.Process[Trip]{
		Name: "trip", Version: 1, Events: trips,
		Start: saga.StartOn(func(e saga.Event[Booked]) Trip { return Trip{e.Stream.ID} }),
		Steps: []saga.Step[Trip]{
			{Name: "flight", Do: saga.Send(Trip.flight), Undo: saga.Send(Trip.cancelled)},
			{Name: "hotel", Do: saga.Send(Trip.hotel), NothingToUndo: "an unused room costs nothing"},
		},
	})
)

// withTrip calls f while the saga of trip 7 is running. The airline answers only after f has returned.
func withTrip(f func(ctx context.Context, pool *pgxpool.Pool) error) {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		answer := make(chan struct{})
		daybook.Handle(app, "trip.book-flight", func(context.Context, string, BookFlight) (bus.Reply, error) {
			<-answer
			return bus.Reply{}, nil
		}, bus.WithoutKey(), bus.CallsOut())
		daybook.Handle(app, "trip.cancel-flight", func(context.Context, string, CancelFlight) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
		daybook.Handle(app, "trip.book-hotel", func(context.Context, string, BookHotel) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(tripsSaga)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		booked, err := trips.Encode(Booked{})
		if err != nil {
			return err
		}
		if _, err := app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("trip", "7"), eventstore.NoStream, booked)); err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error {
			defer close(answer)
			return f(ctx, pool)
		})
	})
}

// explainTrip waits until the instance exists, and returns its explanation.
func explainTrip(ctx context.Context, pool *pgxpool.Pool) (admin.Explanation, error) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		e, err := admin.Explain(ctx, pool, "trip", "7")
		if !errors.Is(err, admin.ErrNoInstance) {
			return e, err
		}
		<-tick.C
	}
}

// Package admin shows what an instance is waiting for, and lets an operator pause it.
func Example_explain() {
	withTrip(func(ctx context.Context, pool *pgxpool.Pool) error {
		e, err := explainTrip(ctx, pool) // fmt.Println(e) would print a one-sentence summary
		if err != nil {
			return err
		}
		fmt.Println(e.State, "and waits for", e.Awaits)
		for _, c := range e.Commands {
			fmt.Println("sent:", c.Type, "to", c.Target)
		}
		fmt.Println("to come:", e.ToCome)

		// An operator stores a plan to pause the instance, and the manager executes it.
		operator := admin.Operator{DB: pool, Actor: "ann", Reason: "the airport is closed"}
		plan, err := operator.Pause(ctx, admin.Of("trip", "7"))
		if err != nil {
			return err
		}
		if plan, err = admin.WaitPlan(ctx, pool, plan.ID, nil); err != nil {
			return err
		}
		fmt.Println("plan", plan.State)
		if e, err = admin.Explain(ctx, pool, "trip", "7"); err != nil {
			return err
		}
		fmt.Println(e.Reason+":", e.Text)
		fmt.Println("to do:", e.Problems[0].Commands[0])
		return nil
	})
	// Output:
	// running and waits for an answer to flight (BookFlight to 7)
	// sent: trip.book-flight to 7
	// to come: [hotel]
	// plan done
	// paused: it was paused by ann: the airport is closed
	// to do: daybook saga resume trip 7 --reason WHY
}
