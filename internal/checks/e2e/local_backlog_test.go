package e2e_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// withdrawOthers appends events that the saga reads, but that concern no instance.
func (r *rentals) withdrawOthers(name string, count int) {
	r.t.Helper()
	store, err := r.Open(r.t.Context())
	livetest.Check(r.t, err)
	for n := 0; n < count; n += 500 {
		events := make([]eventstore.EventData, 500)
		for i := range events {
			events[i], err = rentalEvents.Encode(Withdrawn{})
			livetest.Check(r.t, err)
		}
		_, err = store.Append(r.t.Context(), eventstore.To(eventstore.NewStreamID("rental", fmt.Sprint(name, n)), eventstore.NoStream, events...))
		livetest.Check(r.t, err)
	}
}

// The backlog takes several reads. Withdrawals lie in its middle and at its end, and one arrives after it was read.
func TestLongBacklogDefersOnlyTheStepsThatItConcerns(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r := newRentals(t, withBudget(localBudget))
	r.onLend = func(c Lend) error {
		if c.Rental == "late" {
			r.send("late", Withdraw{})
		}
		return nil
	}
	request := func(ids ...string) {
		for _, id := range ids {
			r.send(id, Request{"van-" + id, "trailer-" + id})
		}
	}
	request("first", "middle", "end")
	r.withdrawOthers("a", 500)
	request("second", "late", "summarized")
	r.withdrawOthers("b", 6000)
	r.send("middle", Withdraw{})
	r.send("summarized", Withdraw{})
	r.withdrawOthers("c", 5000)
	r.send("end", Withdraw{})
	r.run()
	wantLines(t, "states", r.states(),
		"end compensated", "first completed", "late compensated", "middle compensated", "second completed", "summarized compensated")
	wantLines(t, "rentals with local steps", r.lines(`SELECT DISTINCT key FROM daybook.saga_commands c WHERE step = 'van' AND direction = 'do'
		AND state = 'done' AND NOT EXISTS (SELECT FROM daybook.operations o WHERE o.id = c.command) ORDER BY 1`), "first", "second")
}

// The earlier command is followed by more outbox rows than one read covers.
func TestLocalStepsDoNotOvertakeCommandsInALongQueue(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	r, release := newRentals(t, withBudget(localBudget), func(app *daybook.App) {
		app.PublishRoute(eventstore.Route{Topic: "news", Where: func(stream eventstore.StreamID, _ eventstore.EventData) bool {
			return stream.Category == "news"
		}}, apptest.NewRecorder())
	}), make(chan struct{})
	r.onLend = func(c Lend) error {
		if c.Rental == "earlier" {
			<-release
		}
		return nil
	}
	_, err := r.Enqueue(t.Context(), "north", Lend{"earlier"})
	livetest.Check(t, err)
	store, err := r.Open(t.Context())
	livetest.Check(t, err)
	for n := range 110 {
		writes := make([]eventstore.Write, 100)
		for i := range writes {
			event, err := rentalEvents.Encode(Confirmed{})
			livetest.Check(t, err)
			writes[i] = eventstore.To(eventstore.NewStreamID("news", fmt.Sprint(n, "-", i)), eventstore.NoStream, event)
		}
		_, err = store.Append(t.Context(), writes...)
		livetest.Check(t, err)
	}
	r.send("a", Request{"north", "south"})
	r.send("b", Request{"east", "west"})
	apptest.Start(t, r.App)
	livetest.Until(t, r.pool, "the other rental completes", "SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = 'b' AND state = 'completed')")
	close(release)
	r.settle()
	wantLines(t, "actors", r.lines("SELECT actor FROM daybook.events WHERE stream_id = 'depot-north' ORDER BY version"), "", "saga:rental")
	if got := r.dispatched(); !slices.Contains(got, "a van do") || slices.Contains(got, "b van do") {
		t.Errorf("dispatched %q, want the step for the busy depot, and none of the other rental", got)
	}
}
