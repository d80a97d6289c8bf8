package docs

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region participants

type (
	TripPlanned   struct{ Seat, Room string } // starts the saga
	HolderChanged struct{ Trip string }       // empty when the resource is released
	Reserve       struct{ Trip string }
	Release       struct{ Trip string }
)

var ErrTaken = errors.New("already reserved")

func (c Reserve) Decide(holder string) ([]HolderChanged, error) {
	if holder != "" {
		return nil, ErrTaken
	}
	return []HolderChanged{{c.Trip}}, nil
}

func (c Release) Decide(holder string) ([]HolderChanged, error) {
	if holder != c.Trip {
		return nil, nil // a compensation must succeed when there is nothing to undo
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
		{Name: "seat", Send: saga.Send(Trip.reserveSeat), Undo: saga.Send(Trip.releaseSeat), Deadline: time.Hour},
		{Name: "room", Send: saga.Send(Trip.reserveRoom), Pivot: true},
	},
})

// endregion

// region wiring

func runSagas(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	if err := saga.Install(ctx, pool, Booking); err != nil {
		return err
	}
	resources := aggregate.NewRepository(store, ResourceType)
	b := bus.New(bus.Config{}, bus.Idempotent(store))
	bus.HandleAddressed(b, bus.TypeOf[Reserve]("resource.reserve"), resources, Reserve.Decide)
	bus.HandleAddressed(b, bus.TypeOf[Release]("resource.release"), resources, Release.Decide)

	manager, err := saga.NewManager(pool, store.Log(), commands.ForSagas(b, store.Outbox()),
		saga.Config{Wake: store.Wake, Logger: slog.Default()}, Booking)
	if err != nil {
		return err
	}
	dispatcher, err := commands.NewDispatcher(pool, commands.Local(store.Outbox()), b, commands.Config{Wake: store.Wake})
	if err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return manager.Run(ctx) })
	g.Go(func() error { return dispatcher.Run(ctx) })
	return g.Wait()
}

func planTrip(ctx context.Context, store *postgres.Store, id, seat, room string) error {
	_, err := aggregate.NewRepository(store, TripType).Handle(ctx, id, func(planned bool) ([]TripPlanned, error) {
		if planned {
			return nil, nil
		}
		return []TripPlanned{{seat, room}}, nil
	})
	return err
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

func TestSagaGuide(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := postgrestest.New(t)
	store, err := postgres.New(ctx, pool, postgres.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	defer livetest.Start(t, func(ctx context.Context) error { return runSagas(ctx, pool, store) })()
	for _, trip := range []struct{ id, seat, state, holder string }{
		{"1", "12A", "completed", "1"},
		{"2", "12B", "compensated", ""},
	} {
		if err := planTrip(ctx, store, trip.id, trip.seat, "101"); err != nil {
			t.Fatal(err)
		}
		livetest.Eventually(t, "trip "+trip.id+" is "+trip.state, func() bool {
			e, err := saga.Explain(ctx, pool, "booking", trip.id)
			return err == nil && string(e.State) == trip.state
		})
		seat, err := aggregate.NewRepository(store, ResourceType).Load(ctx, trip.seat)
		if err != nil || seat.State != trip.holder {
			t.Errorf("seat %s is held by %q, %v; want %q", trip.seat, seat.State, err, trip.holder)
		}
	}
}
