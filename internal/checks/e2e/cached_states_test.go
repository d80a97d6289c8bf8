package e2e_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
)

func TestLocalStepsBuildOnAnUnexportedState(t *testing.T) {
	t.Parallel()
	type garage struct{ out map[string][]time.Time }
	pool := pgtest.New(t)
	app := daybook.New(pool, withBudget(localBudget))
	t.Cleanup(app.Close)
	requests := daybook.Aggregate(app, aggregate.Define("rental", func(n int, _ RentalEvent) int { return n + 1 }, rentalEvents))
	garages := daybook.Aggregate(app, aggregate.Define("depot", func(g garage, e RentalEvent) garage {
		if g.out == nil {
			g.out = map[string][]time.Time{}
		}
		id := e.(Lent).Rental
		g.out[id] = append(g.out[id], time.Unix(1, 0))
		return g
	}, depotEvents))
	daybook.Command(app, "rental.request", requests, func(c Request, _ int) ([]RentalEvent, error) { return []RentalEvent{Requested(c)}, nil })
	daybook.Command(app, "depot.lend", garages, func(c Lend, _ garage) ([]RentalEvent, error) { return []RentalEvent{Lent(c)}, nil })
	lend := func(name string) saga.Step[Rental] {
		return saga.Step[Rental]{
			Name: name, Deadline: time.Hour,
			Do:        saga.Send(func(r Rental) (string, Lend) { return "north", Lend{r.ID} }),
			Undo:      saga.Send(func(r Rental) (string, Lend) { return "south", Lend{r.ID} }),
			Succeeded: []saga.Answer[Rental]{saga.On(func(r Rental, _ saga.Event[Lent]) Rental { return r })},
		}
	}
	app.Sagas(saga.Define(saga.Process[Rental]{
		Name: "rental", Version: 1, Events: eventstore.Join(rentalEvents, depotEvents),
		Start: saga.StartOn(func(e saga.Event[Requested]) Rental { return Rental{ID: e.Stream.ID} }),
		Steps: []saga.Step[Rental]{lend("van"), lend("trailer")},
	}))
	livetest.Check(t, app.Migrate(t.Context()))
	r := &rentals{App: app, t: t, pool: pool}
	r.send("north", Lend{"a"})
	r.send("a", Request{})
	r.run()
	wantLines(t, "states", r.states(), "a completed")
	wantLines(t, "dispatched commands", r.dispatched())
	if got, err := garages.Load(t.Context(), "north"); err != nil || len(got.State.out["a"]) != 3 {
		t.Errorf("got %+v and %v, want three loans", got, err)
	}
}

func TestStatesThatStayUncachedAreReported(t *testing.T) {
	t.Parallel()
	type paid struct{ Purse string }
	type purse struct{ currency *string }
	euro := new("EUR")
	inEuros := func(purse, paid) purse { return purse{euro} }
	catalog := eventstore.NewCatalog(eventstore.TypeOf[paid]("purse.paid", eventstore.Tagged("owner", func(e paid) string { return e.Purse })))
	var log livetest.LogBuffer
	app := daybook.New(pgtest.New(t), daybook.Config{Logger: log.Logger(), MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	purses := daybook.Aggregate(app, aggregate.Define("purse", inEuros, catalog))
	large := daybook.Aggregate(app, plainTill, aggregate.WithCache(100))
	owners := aggregate.NewBoundary("owner", inEuros, catalog)
	livetest.Check(t, app.Migrate(t.Context()))

	_, err := purses.Handle(t.Context(), "a", func(purse) ([]paid, error) { return slices.Repeat([]paid{{"a"}}, 40), nil })
	livetest.Check(t, err)
	for range 3 {
		mustHandleTill(t, large, "a", tillEmits(tillPaid{1}))
		_, err := aggregate.Transact(t.Context(), app.Store(), func(w *aggregate.Work) error {
			loaded, _ := purses.In(w, "a").State() // Read reports the same error
			read, err := owners.Read(w, "a")
			if loaded.currency != euro || read.currency != euro {
				t.Error("a pointer in the state has lost its identity")
			}
			return err
		})
		livetest.Check(t, err)
	}
	if got := strings.Count(log.String(), `level=WARN msg="aggregate: state cannot be cached"`); got != 3 {
		t.Errorf("got %d warnings, want one for each of the three states", got)
	}
	wantLines(t, "an aggregate with a pointer", speedupsOf(&log, `subject="aggregate`, "field currency: is a pointer"), "cache", "shared commits")
	wantLines(t, "a boundary with a pointer", speedupsOf(&log, `subject="boundary`, "field currency: is a pointer"), "cache")
	wantLines(t, "a large state", speedupsOf(&log, "larger than its cache of 100 bytes", "WithCache"), "cache")
}
