package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// A convoy takes a vehicle from each of several depots, and is then confirmed. It can be withdrawn until then.
type (
	ConvoyPlanned struct{ Vehicles []string } // each is a depot, or "depot/label"
	PlanConvoy    ConvoyPlanned
	Convoy        struct {
		ID       string
		Vehicles []string
	}
)

// newConvoys adds the saga of convoys to the App of the rentals.
func newConvoys(t *testing.T, cfg daybook.Config, change ...func(*saga.Process[Convoy])) *rentals {
	events := eventstore.NewCatalog(eventstore.TypeOf[ConvoyPlanned]("convoy.planned"))
	depot := func(vehicle string) string { return strings.Split(vehicle, "/")[0] }
	p := saga.Process[Convoy]{
		Name: "convoy", Version: 1, Events: eventstore.Join(events, rentalEvents, depotEvents),
		Start: saga.StartOn(func(e saga.Event[ConvoyPlanned]) Convoy { return Convoy{e.Stream.ID, e.Payload.Vehicles} }),
		Steps: []saga.Step[Convoy]{{
			Name: "lend", Each: func(c Convoy) []string { return c.Vehicles }, Deadline: time.Hour,
			Do:        saga.SendEach(func(c Convoy, vehicle string) (string, Lend) { return depot(vehicle), Lend{c.ID} }),
			Undo:      saga.SendEach(func(c Convoy, vehicle string) (string, Return) { return depot(vehicle), Return{c.ID} }),
			Succeeded: []saga.Answer[Convoy]{saga.On(unchangedConvoy[Lent])},
			Refused:   []saga.Answer[Convoy]{saga.On(unchangedConvoy[SoldOut])},
		}},
		Completed:     saga.Send(func(c Convoy) (string, Confirm) { return c.ID, Confirm{} }),
		CancelOn:      []saga.Answer[Convoy]{saga.OnKey(saga.KeyOf(func(e saga.Event[Withdrawn]) string { return e.Stream.ID }), unchangedConvoy[Withdrawn])},
		CancelRefused: saga.Send(func(c Convoy) (string, Confirm) { return "too late for " + c.ID, Confirm{} }),
	}
	for _, f := range change {
		f(&p)
	}
	return newRentals(t, cfg, func(app *daybook.App) {
		plans := daybook.Aggregate(app, aggregate.Define("convoy", func(n int, _ ConvoyPlanned) int { return n + 1 }, events))
		daybook.Command(app, "convoy.plan", plans, func(c PlanConvoy, _ int) ([]ConvoyPlanned, error) { return []ConvoyPlanned{ConvoyPlanned(c)}, nil })
		app.Sagas(saga.Define(p))
	})
}

func unchangedConvoy[E any](c Convoy, _ saga.Event[E]) Convoy { return c }

func (r *rentals) plan(id string, vehicles ...string) {
	r.t.Helper()
	r.send(id, PlanConvoy{vehicles})
}

// Convoys a and b use two depots in opposite order, c takes two vehicles from one depot, and d meets an empty depot.
func TestItemsRunAsLocalSteps(t *testing.T) {
	t.Parallel()
	run := func(budget time.Duration) *rentals {
		r := newConvoys(t, withBudget(budget))
		for n := range depotSize {
			r.send("empty", Lend{fmt.Sprint(n)})
		}
		r.plan("a", "north", "south")
		r.plan("b", "south", "north")
		r.plan("c", "north/1", "north/2")
		r.plan("d", "west", "empty", "east")
		r.run()
		return r
	}
	queued, local := run(-1), run(localBudget)
	wantLines(t, "states", local.states(), "a completed", "b completed", "c completed", "d compensated")
	wantLines(t, "dispatched commands", local.dispatched(), "d lend:east undo", "d lend:west undo")
	for name, sql := range map[string]string{
		"commands": `SELECT concat_ws(' ', key, step, direction, intent, target, data, state, closed) FROM daybook.saga_commands ORDER BY 1`,
		"events":   `SELECT concat_ws(' ', stream_id, type, data, ` + causingStepSQL + `) FROM daybook.events ORDER BY 1`,
		"history":  `SELECT concat_ws(' ', key, kind, step, text) FROM daybook.saga_history ORDER BY 1`,
		"timers":   "SELECT name FROM daybook.timers",
	} {
		wantLines(t, name, local.lines(sql), queued.lines(sql)...)
	}
	wantLines(t, "loans after their confirmation", local.lines(`SELECT l.stream_id FROM daybook.events c JOIN daybook.events l USING (correlation_id)
		WHERE c.type = 'rental.confirmed' AND l.type = 'depot.lent' AND l.position > c.position`))
}

// One item conflicts with a walk-in customer. Its sibling is stored, and the confirmation waits for both.
func TestDeferredItemLeavesItsSiblingsLocal(t *testing.T) {
	t.Parallel()
	r := newConvoys(t, withBudget(localBudget), func(p *saga.Process[Convoy]) {
		p.Steps[0].Do = saga.SendEach(func(_ Convoy, depot string) (string, Lend) { return depot, Lend{depot} })
	})
	var once sync.Once
	r.onLend = func(c Lend) error {
		if c.Rental == "north" {
			once.Do(func() { r.send("north", Lend{"walk-in"}) })
		}
		return nil
	}
	r.plan("a", "north", "south", "west")
	r.run()
	wantLines(t, "states", r.states(), "a completed")
	wantLines(t, "dispatched commands", r.dispatched(), "a lend:north do")
	wantLines(t, "last events", r.lines("SELECT stream_id FROM daybook.events ORDER BY position DESC LIMIT 2"), "rental-a", "depot-north")
	wantLines(t, "loans", r.lines("SELECT stream_id FROM daybook.events WHERE type = 'depot.lent' ORDER BY 1"),
		"depot-north", "depot-north", "depot-south", "depot-west")
}

// The convoys compete for one depot, which has too few vehicles. The largest has as many items as a step allows.
func TestLocalItemsShareABusyTarget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := newConvoys(t, withBudget(localBudget))
	largest := make([]string, saga.MaxItems)
	for n := range largest {
		largest[n] = fmt.Sprint("own", n)
	}
	r.plan("largest", largest...)
	for n := range depotSize + 5 {
		r.plan(fmt.Sprint(n), fmt.Sprint("other", n), "busy")
	}
	r.run()
	wantLines(t, "states", r.lines("SELECT state || ' ' || count(*) FROM daybook.sagas GROUP BY state ORDER BY 1"), "compensated 5", "completed 21")
	wantLines(t, "events", r.lines("SELECT type || ' ' || count(*) FROM daybook.events WHERE type LIKE 'depot.%' GROUP BY type ORDER BY 1"),
		"depot.lent 245", "depot.returned 5", "depot.sold-out 5")
	wantLines(t, "dispatched steps", slices.DeleteFunc(r.dispatched(), func(line string) bool { return strings.HasSuffix(line, " undo") }))
}

// The cancellation is in the log before the saga starts, behind more events than one read covers.
func TestLocalItemsDoNotOvertakeACancellation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := newConvoys(t, withBudget(localBudget))
	r.plan("a", "north", "south")
	r.plan("b", "east", "west")
	r.withdrawOthers("others", 5500)
	r.send("a", Withdraw{})
	r.run()
	wantLines(t, "states", r.states(), "a compensated", "b completed")
	wantLines(t, "confirmations", r.lines("SELECT stream_id FROM daybook.events WHERE type = 'rental.confirmed'"), "rental-b")
	if got := r.dispatched(); slices.Contains(got, "b lend:east do") {
		t.Errorf("dispatched %q, want no step of the other convoy", got)
	}
}

// The event of a step is itself a request to cancel, so the next step must not follow.
func TestLocalStepDeliversItsOwnCancellation(t *testing.T) {
	t.Parallel()
	r := newConvoys(t, withBudget(localBudget), func(p *saga.Process[Convoy]) {
		withdraw := saga.Send(func(c Convoy) (string, Withdraw) { return c.ID, Withdraw{} })
		p.Steps = slices.Insert(p.Steps, 0, saga.Step[Convoy]{Name: "check", Do: withdraw, NothingToUndo: "only a check"})
	})
	r.plan("a", "north", "south")
	r.run()
	wantLines(t, "states", r.states(), "a compensated")
	wantLines(t, "loans", r.lines("SELECT stream_id FROM daybook.events WHERE type = 'depot.lent'"))
}
