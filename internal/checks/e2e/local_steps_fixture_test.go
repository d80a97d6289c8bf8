package e2e_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

// The domain of the local step tests: a rental takes a van and a trailer from their depots, and is then confirmed.
type (
	RentalEvent any
	Requested   struct{ Van, Trailer string }
	Withdrawn   struct{}
	Confirmed   struct{ At time.Time }
	Lent        struct{ Rental string }
	SoldOut     struct{}
	Returned    struct{ Rental string }

	Request  Requested
	Withdraw struct{}
	Confirm  Confirmed
	Lend     Lent
	Return   Returned

	// Depot has a map, so that it cannot be copied by assignment.
	Depot struct{ Out map[string]int }

	Rental struct {
		ID, Van, Trailer string
		Answers          map[string]int // a fold changes this map in place
		LentAt           time.Time
	}
)

func (d Depot) Evolve(e RentalEvent) Depot {
	if d.Out == nil {
		d.Out = map[string]int{}
	}
	switch e := e.(type) {
	case Lent:
		d.Out[e.Rental]++
	case Returned:
		delete(d.Out, e.Rental)
	}
	return d
}

func (r Rental) lent(e saga.Event[Lent]) Rental {
	r.Answers[e.Stream.ID]++
	r.LentAt = e.RecordedAt
	return r
}

var (
	rentalEvents = eventstore.NewCatalog(eventstore.TypeOf[Requested]("rental.requested"), eventstore.TypeOf[Withdrawn]("rental.withdrawn"),
		eventstore.TypeOf[Confirmed]("rental.confirmed"))
	depotEvents = eventstore.NewCatalog(eventstore.TypeOf[Lent]("depot.lent"), eventstore.TypeOf[SoldOut]("depot.sold-out"),
		eventstore.TypeOf[Returned]("depot.returned"))
)

// depotSize is how many vehicles a depot has.
const depotSize = 20

// rentals is an App for that domain. Set the hooks before start.
type rentals struct {
	*daybook.App
	t    *testing.T
	pool *pgxpool.Pool

	onLend  func(Lend) error     // runs in the decision
	confirm func(Rental) Confirm // builds the final command
}

// localBudget is so long that no decision misses it on a slow machine.
const localBudget = time.Minute

func newRentals(t *testing.T, cfg daybook.Config, more ...func(*daybook.App)) *rentals {
	r := &rentals{
		t: t, pool: pgtest.New(t), onLend: func(Lend) error { return nil },
		confirm: func(r Rental) Confirm {
			return Confirm{time.Unix(int64(r.Answers[r.Van]+r.Answers[r.Trailer]), 0).UTC()}
		},
	}
	cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.Lease = time.Minute
	r.App = daybook.New(r.pool, cfg)
	t.Cleanup(r.Close)
	requests := daybook.Aggregate(r.App, aggregate.Define("rental", func(n int, _ RentalEvent) int { return n + 1 }, rentalEvents), aggregate.WithCache(1<<20))
	depots := daybook.Aggregate(r.App, aggregate.Define("depot", Depot.Evolve, depotEvents), aggregate.WithCache(1<<20), r.Snapshots(snapshot.Every(3)))
	daybook.Command(r.App, "rental.request", requests, func(c Request, _ int) ([]RentalEvent, error) { return []RentalEvent{Requested(c)}, nil })
	daybook.Command(r.App, "rental.withdraw", requests, func(Withdraw, int) ([]RentalEvent, error) { return []RentalEvent{Withdrawn{}}, nil })
	daybook.Command(r.App, "rental.confirm", requests, func(c Confirm, _ int) ([]RentalEvent, error) { return []RentalEvent{Confirmed(c)}, nil })
	daybook.Command(r.App, "depot.return", depots, func(c Return, d Depot) ([]RentalEvent, error) {
		if d.Out[c.Rental] == 0 {
			return nil, nil
		}
		return []RentalEvent{Returned(c)}, nil
	})
	daybook.Command(r.App, "depot.lend", depots, func(c Lend, d Depot) ([]RentalEvent, error) {
		if len(d.Out) >= depotSize {
			return []RentalEvent{SoldOut{}}, nil
		}
		return []RentalEvent{Lent(c)}, r.onLend(c)
	})
	lend := func(name string, depot func(Rental) string) saga.Step[Rental] {
		return saga.Step[Rental]{
			Name: name, Deadline: time.Hour,
			Do:        saga.Send(func(r Rental) (string, Lend) { return depot(r), Lend{r.ID} }),
			Undo:      saga.Send(func(r Rental) (string, Return) { return depot(r), Return{r.ID} }),
			Succeeded: []saga.Answer[Rental]{saga.On(Rental.lent)},
			Refused:   []saga.Answer[Rental]{saga.On(func(r Rental, _ saga.Event[SoldOut]) Rental { return r })},
		}
	}
	trailer := lend("trailer", func(r Rental) string { return r.Trailer })
	trailer.Refused = append(trailer.Refused,
		saga.OnKey(saga.KeyOf(func(e saga.Event[Withdrawn]) string { return e.Stream.ID }), func(r Rental, _ saga.Event[Withdrawn]) Rental { return r }))
	r.Sagas(saga.Define(saga.Process[Rental]{
		Name: "rental", Version: 1, Events: eventstore.Join(rentalEvents, depotEvents),
		Start: saga.StartOn(func(e saga.Event[Requested]) Rental {
			return Rental{ID: e.Stream.ID, Van: e.Payload.Van, Trailer: e.Payload.Trailer, Answers: map[string]int{}}
		}),
		Steps:     []saga.Step[Rental]{lend("van", func(r Rental) string { return r.Van }), trailer},
		Completed: saga.Send(func(s Rental) (string, Confirm) { return s.ID, r.confirm(s) }),
	}))
	for _, register := range more {
		register(r.App)
	}
	livetest.Check(t, r.Migrate(t.Context()))
	return r
}

func withBudget(budget time.Duration) daybook.Config {
	return daybook.Config{Sagas: saga.Config{LocalBudget: budget}}
}

var errClosedDepot = errors.New("the depot is closed")

func (r *rentals) send(id string, command any) {
	r.t.Helper()
	_, err := r.Send(eventstore.WithMetadata(r.t.Context(), eventstore.Metadata{Tenant: "acme", CorrelationID: "request " + id}), id, command)
	livetest.Check(r.t, err)
}

// run starts the App and waits until it is idle.
func (r *rentals) run() {
	r.t.Helper()
	apptest.Start(r.t, r.App)
	r.settle()
}

func (r *rentals) settle() {
	r.t.Helper()
	livetest.Check(r.t, apptest.WaitIdle(r.t, r.App))
}

func (r *rentals) lines(sql string) []string {
	r.t.Helper()
	return livetest.QueryColumn[string](r.t, r.pool, sql)
}

// dispatched lists the saga's commands that went through the outbox.
func (r *rentals) dispatched() []string {
	r.t.Helper()
	return r.lines(`SELECT c.key || ' ' || c.step || ' ' || c.direction FROM daybook.saga_commands c
		WHERE EXISTS (SELECT FROM daybook.operations o WHERE o.id = c.command) ORDER BY 1`)
}

func (r *rentals) states() []string {
	r.t.Helper()
	return r.lines("SELECT key || ' ' || state FROM daybook.sagas ORDER BY key, run")
}
