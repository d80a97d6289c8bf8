package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The journey saga books a seat, a room and a car. Each of them is a separate booking aggregate.
type (
	planned  struct{ Full string } // Full names the item that is sold out, if any
	booked   struct{}
	full     struct{}
	released struct{}

	book     struct{ Item, Journey, Full string }
	release  struct{ Item, Journey string }
	notified struct{}
	notify   struct{ Journey string }

	booking struct{ Held bool }
	journey struct{ ID, Full string }
)

type bookingEvent interface{ booking() }

func (booked) booking()   {}
func (full) booking()     {}
func (released) booking() {}

var (
	bookings = aggregate.Define("booking", func(b booking, e bookingEvent) booking {
		switch e.(type) {
		case booked:
			b.Held = true
		case released:
			b.Held = false
		}
		return b
	}, eventstore.NewCatalog(eventstore.TypeOf[booked]("booking.booked"), eventstore.TypeOf[full]("booking.full"),
		eventstore.TypeOf[released]("booking.released")))
	notifications = aggregate.Define("notification", func(n int, _ notified) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[notified]("notification.sent")))
	plans         = eventstore.NewCatalog(eventstore.TypeOf[planned]("journey.planned"))

	bookType    = bus.TypeOf[book]("booking.book")
	releaseType = bus.TypeOf[release]("booking.release")
	notifyType  = bus.TypeOf[notify]("notification.send")
)

func (c book) decide(b booking) ([]bookingEvent, error) {
	switch {
	case b.Held:
		return nil, errors.New("already booked")
	case c.Full == c.Item:
		return []bookingEvent{full{}}, nil
	}
	return []bookingEvent{booked{}}, nil
}

func (c release) decide(b booking) ([]bookingEvent, error) {
	if !b.Held {
		return nil, nil // releasing twice is harmless
	}
	return []bookingEvent{released{}}, nil
}

func journeyHandlers(w sagatest.World, b *bus.Bus) {
	repository := aggregate.NewRepository(w.Store, bookings)
	bus.HandleAggregate(b, bookType, repository, func(c book) string { return c.Item + "-" + c.Journey }, book.decide)
	bus.HandleAggregate(b, releaseType, repository, func(c release) string { return c.Item + "-" + c.Journey }, release.decide)
	bus.HandleAggregate(b, notifyType, aggregate.NewRepository(w.Store, notifications), func(c notify) string { return c.Journey },
		func(_ notify, _ int) ([]notified, error) { return []notified{{}}, nil })
}

func (j journey) booked(saga.Event[booked]) journey { return j }
func (j journey) full(saga.Event[full]) journey     { return j }

func bookStep(item string) saga.Step[journey] {
	return saga.Step[journey]{
		Name:      item,
		Do:        saga.Send(func(j journey) (string, book) { return "", book{item, j.ID, j.Full} }),
		Undo:      saga.Send(func(j journey) (string, release) { return "", release{item, j.ID} }),
		Succeeded: []saga.Answer[journey]{saga.On(journey.booked)}, Refused: []saga.Answer[journey]{saga.On(journey.full)},
		Deadline: time.Hour,
	}
}

var journeys = saga.Define(saga.Process[journey]{
	Name: "journey", Version: 1, Events: eventstore.Join(plans, bookings.Catalog(), notifications.Catalog()),
	Start: saga.StartOn(func(e saga.Event[planned]) journey { return journey{e.Stream.ID, e.Payload.Full} }),
	Steps: []saga.Step[journey]{
		bookStep("seat"),
		{Name: "stay", Together: []saga.Step[journey]{bookStep("room"), bookStep("car")}},
	},
	Completed: saga.Send(func(j journey) (string, notify) { return "", notify{j.ID} }),
})

func plan(full string) func(context.Context, sagatest.World) error {
	return func(ctx context.Context, w sagatest.World) error {
		e, err := plans.Encode(planned{full})
		if err != nil {
			return err
		}
		_, err = w.Store.Append(ctx, eventstore.To(eventstore.NewStreamID("journey", "1"), eventstore.NoStream, e))
		return err
	}
}

// checkBookings verifies that a completed journey holds every item, that a compensated one holds none, and that no item
// was booked twice.
func checkBookings(ctx context.Context, w sagatest.World, ended sagatest.State) error {
	for _, item := range []string{"seat", "room", "car"} {
		held, n := false, 0
		for e, err := range w.Store.ReadStream(ctx, eventstore.NewStreamID("booking", item+"-1"), eventstore.Range{}) {
			if err != nil {
				return err
			}
			switch e.Type {
			case "booking.booked":
				held = true
				n++
			case "booking.released":
				held = false
			}
		}
		if held != (ended == "completed") || n > 1 {
			return fmt.Errorf("%s: got held = %t and %d bookings in a %s journey", item, held, n, ended)
		}
	}
	return nil
}

func TestCrashEverywhereCompleted(t *testing.T) {
	testscale.Long(t)
	sagatest.CrashEverywhere(t, journeys, sagatest.Crashes{Handlers: journeyHandlers, Start: plan(""), Check: checkBookings})
}

func TestCrashEverywhereCompensated(t *testing.T) {
	testscale.Long(t)
	sagatest.CrashEverywhere(t, journeys, sagatest.Crashes{Handlers: journeyHandlers, Start: plan("car"), Check: checkBookings})
}

// planFullCar starts a journey whose car is refused, and waits for its end.
func planFullCar(ctx context.Context, w sagatest.World) error {
	err := plan("car")(ctx, w)
	for ended := false; err == nil && !ended; {
		err = w.Pool.QueryRow(ctx, "SELECT EXISTS (SELECT FROM daybook.sagas WHERE ended_at IS NOT NULL)").Scan(&ended)
	}
	return err
}

// The refusal of the car cancels the room's deadline. Here that happens before the run looks for the deadline.
func TestLateStepWhoseDeadlineIsCancelled(t *testing.T) {
	t.Parallel()
	got := sagatest.RunWithholding(t, journeys, sagatest.Crashes{Handlers: journeyHandlers, Start: planFullCar, Check: checkBookings}, "room")
	if got != "compensated" {
		t.Errorf("got a %s journey, want it compensated", got)
	}
}

// The refusal of the car can reach the saga before the room's command starts. The room is then never booked.
func TestParallelStepThatARefusalOvertakesHasNoEffect(t *testing.T) {
	t.Parallel()
	sagatest.CompareOvertaken(t, t, journeys, sagatest.Crashes{Handlers: journeyHandlers, Start: planFullCar, Check: checkBookings}, "room")
}

// Both runs lose the row of an undo, as if the saga had never sent it. Their effects differ.
func TestOvertakenRunMustUndoItsOtherSteps(t *testing.T) {
	t.Parallel()
	loseUndo := func(ctx context.Context, w sagatest.World) ([]string, error) {
		_, err := w.Pool.Exec(ctx, "DELETE FROM daybook.saga_commands WHERE step = 'seat' AND direction = 'undo'")
		return []string{w.Pool.Config().ConnConfig.Database}, err
	}
	run := &failureLog{TB: t}
	sagatest.CompareOvertaken(t, run, journeys, sagatest.Crashes{Handlers: journeyHandlers, Start: planFullCar, Effects: loseUndo}, "room")
	if want := "were not undone: seat"; !strings.Contains(run.text, want) {
		t.Errorf("got the failures %q, want %q", run.text, want)
	}
}

func TestOvertakenCommandExcusesNoRepeatedEffect(t *testing.T) {
	t.Parallel()
	usual := []string{"card charged", "room booked"}
	sagatest.CompareOvertakenEffects(t, usual, []string{"card charged", "no room was booked"})
	run := &failureLog{TB: t}
	sagatest.CompareOvertakenEffects(run, usual, []string{"card charged", "card charged"})
	if want := "effects differ"; !strings.Contains(run.text, want) {
		t.Errorf("got the failures %q, want %q", run.text, want)
	}
}
