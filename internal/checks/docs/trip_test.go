package docs

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region participants

type (
	TripPlanned   struct{ Seat, Room string } // starts the saga
	HolderChanged struct{ Trip string }       // empty when the resource is released
	PlanTrip      struct{ Seat, Room string }
	Reserve       struct{ Trip string }
	Release       struct{ Trip string }
)

var ErrTaken = errors.New("already reserved")

func (c PlanTrip) Decide(planned bool) ([]TripPlanned, error) {
	if planned {
		return nil, nil
	}
	return []TripPlanned{TripPlanned(c)}, nil
}

func (c Reserve) Decide(holder string) ([]HolderChanged, error) {
	if holder != "" {
		return nil, ErrTaken
	}
	return []HolderChanged{{c.Trip}}, nil
}

func (c Release) Decide(holder string) ([]HolderChanged, error) {
	if holder != c.Trip {
		return nil, nil
	}
	return []HolderChanged{{}}, nil
}

var (
	TripType = aggregate.Define("trip", func(bool, TripPlanned) bool { return true },
		eventstore.NewCatalog(eventstore.TypeOf[TripPlanned]("trip.planned")))
	ResourceType = aggregate.Define("resource", func(_ string, e HolderChanged) string { return e.Trip },
		eventstore.NewCatalog(eventstore.TypeOf[HolderChanged]("resource.holder-changed")),
		aggregate.Refuses("taken", ErrTaken))
)

// endregion

// region process

// Trip is the state of one saga instance.
type Trip struct{ ID, Seat, Room string }

// Each method returns the ID of the target aggregate and the command.
func (t Trip) reserveSeat() (string, Reserve) { return t.Seat, Reserve{t.ID} }
func (t Trip) releaseSeat() (string, Release) { return t.Seat, Release{t.ID} }
func (t Trip) reserveRoom() (string, Reserve) { return t.Room, Reserve{t.ID} }

var Booking = saga.Define(saga.Process[Trip]{
	Name: "booking", Version: 1, Events: TripType.Catalog(),
	Start: saga.StartOn(func(e saga.Event[TripPlanned]) Trip {
		return Trip{e.Stream.ID, e.Payload.Seat, e.Payload.Room}
	}),
	Steps: []saga.Step[Trip]{
		{Name: "seat", Do: saga.Send(Trip.reserveSeat), Undo: saga.Send(Trip.releaseSeat), Deadline: time.Hour},
		{Name: "room", Do: saga.Send(Trip.reserveRoom), Pivot: true},
	},
})

// endregion

// region wiring

func registerTrips(app *daybook.App) {
	trips := daybook.Aggregate(app, TripType)
	resources := daybook.Aggregate(app, ResourceType)
	daybook.Command(app, "trip.plan", trips, PlanTrip.Decide)
	daybook.Command(app, "resource.reserve", resources, Reserve.Decide)
	daybook.Command(app, "resource.release", resources, Release.Decide)
	app.Sagas(Booking)
}

func planTrip(ctx context.Context, app *daybook.App, id, seat, room string) error {
	if _, err := app.Send(ctx, id, PlanTrip{seat, room}); err != nil {
		return err
	}
	return app.WaitIdle(ctx) // lets the saga finish before the program exits; a service does not wait
}

// endregion

// region scenario

func TestRoomIsTaken(t *testing.T) {
	t.Parallel()
	sagatest.For(t, Booking).In("trip-7").
		When(TripPlanned{Seat: "12A", Room: "101"}).ThenSendsTo("12A", Reserve{Trip: "7"}).
		WhenReply("seat", saga.ReplyDone).ThenSendsTo("101", Reserve{Trip: "7"}).
		WhenReply("room", saga.ReplyRefused).ThenCompensates("seat").
		ThenCompensated()
}

// endregion

type (
	Charge struct{ Trip string }
	Paid   struct{ Trip string }
)

func (t Trip) charge() (string, Charge) { return t.ID, Charge{t.ID} }

func TestStepWaitsForAWebhook(t *testing.T) {
	t.Parallel()
	// region webhook
	trip := saga.KeyOf(func(e saga.Event[Paid]) string { return e.Payload.Trip }).Earlier(saga.CountEarlier)
	pay := saga.Step[Trip]{
		Name: "pay", Do: saga.Send(Trip.charge), Pivot: true,
		Succeeded: []saga.Answer[Trip]{saga.OnKey(trip, func(t Trip, _ saga.Event[Paid]) Trip { return t })},
	}
	// endregion
	payment := saga.Define(saga.Process[Trip]{
		Name: "payment", Version: 1, Steps: []saga.Step[Trip]{pay},
		Events: eventstore.Join(TripType.Catalog(), eventstore.NewCatalog(eventstore.TypeOf[Paid]("trip.paid"))),
		Start:  saga.StartOn(func(e saga.Event[TripPlanned]) Trip { return Trip{ID: e.Stream.ID} }),
	})
	sagatest.For(t, payment).In("trip-7").
		When(TripPlanned{}).ThenSendsTo("7", Charge{Trip: "7"}).
		When(Paid{Trip: "7"}).ThenCompleted()
}

func TestSagaGuide(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	app := daybooktest.Start(t, daybook.Config{}, registerTrips)
	for _, trip := range []struct{ id, seat, state, holder string }{
		{"1", "12A", "completed", "1"},
		{"2", "12B", "compensated", ""},
	} {
		livetest.Check(t, planTrip(ctx, app.App, trip.id, trip.seat, "101"))
		if e, err := admin.Explain(ctx, app.Pool, "booking", trip.id); err != nil || string(e.State) != trip.state {
			t.Errorf("trip %s is %s, %v; want %s", trip.id, e.State, err, trip.state)
		}
		seat, err := aggregate.NewRepository(app.Store(), ResourceType).Load(ctx, trip.seat)
		if err != nil || seat.State != trip.holder {
			t.Errorf("seat %s is held by %q, %v; want %q", trip.seat, seat.State, err, trip.holder)
		}
	}
}
