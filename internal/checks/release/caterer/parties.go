package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

type (
	planned   struct{ ConfirmBy time.Time }
	confirmed struct{}
	calledOff struct{}

	plan    struct{ ConfirmBy time.Time }
	confirm struct{}
	callOff struct{}
)

type booking struct{ Status string }

func (b booking) evolve(event any) booking {
	switch event.(type) {
	case planned:
		b.Status = "planned"
	case confirmed:
		b.Status = "confirmed"
	case calledOff:
		b.Status = "called off"
	}
	return b
}

var (
	bookingEvents = eventstore.NewCatalog(eventstore.TypeOf[planned]("booking.planned"),
		eventstore.TypeOf[confirmed]("booking.confirmed"), eventstore.TypeOf[calledOff]("booking.called_off"))
	bookingType = aggregate.Define("booking", booking.evolve, bookingEvents)
)

func (p plan) decide(booking) ([]any, error)  { return []any{planned(p)}, nil }
func (confirm) decide(booking) ([]any, error) { return []any{confirmed{}}, nil }
func (callOff) decide(booking) ([]any, error) { return []any{calledOff{}}, nil }

// party is the state of the saga, and course that of each of its children.
type party struct {
	ID        string
	ConfirmBy time.Time
	Courses   map[string]course
	// Missing has "COURSE=CODE" for each time that the state has learnt of a child that was left out.
	Missing []string
}

type course struct{ Party, Name string }

func startParty(e saga.Event[planned]) party {
	id := e.Stream.ID
	return party{ID: id, ConfirmBy: e.Payload.ConfirmBy, Courses: map[string]course{"pie": {id, "pie"}, "soup": {id, "soup"}}}
}

func coursesOf(p *party) *map[string]course { return &p.Courses }
func (p party) courseNames() []string       { return slices.Sorted(maps.Keys(p.Courses)) }
func (p party) deadline() time.Time         { return p.ConfirmBy }

func (p party) without(name, code string) party {
	p.Missing = append(slices.Clip(p.Missing), name+"="+code)
	return p
}

func inStream[E any]() []saga.Answer[party] {
	key := saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier)
	return []saga.Answer[party]{saga.OnKey(key, func(p party, _ saga.Event[E]) party { return p })}
}

// step returns a call to the target PARTY.COURSE.name.
func (c *caterer) step(name string) saga.Command[course] {
	return saga.Call(func(ctx context.Context, part course, call saga.Invocation) (struct{}, error) {
		return struct{}{}, c.provider.Call(ctx, part.Party+"."+part.Name+"."+name, 1, call.Key)
	}, nil)
}

func (c *caterer) registerParties() {
	bookings := daybook.Aggregate(c.app, bookingType)
	daybook.Command(c.app, "booking.plan", bookings, plan.decide)
	daybook.Command(c.app, "booking.confirm", bookings, confirm.decide)
	daybook.Command(c.app, "booking.call_off", bookings, callOff.decide)
	prepare := []saga.Step[course]{
		{Name: "cook", Do: c.step("cook"), Undo: c.step("discard")},
		{Name: "plate", Do: c.step("plate"), Undo: c.step("clear")},
	}
	c.app.Sagas(saga.Define(saga.Process[party]{
		Name: "party", Version: 1, Events: bookingEvents, Start: saga.StartOn(startParty).HoldSecond(), CancelOn: inStream[calledOff](),
		Steps: []saga.Step[party]{
			{Name: "course", Each: party.courseNames, Do: saga.Child(coursesOf, prepare), Optional: true, OnItemRefusal: party.without},
			{Name: "confirmation", Do: saga.Wait[party](), Earlier: saga.CountEarlier, Succeeded: inStream[confirmed](), DeadlineAt: party.deadline, NothingToUndo: "only waits"},
		},
	}))
}

// progress returns the status of a party, and the courses that its state has learnt to be left out.
func (c *caterer) progress(ctx context.Context, id string) string {
	p, err := daybook.ReadSaga[party](ctx, c.app, "party", id)
	if err != nil {
		return err.Error() // the party may have yet to start
	}
	status := string(p.Status)
	for _, step := range p.Steps {
		if step.Status == saga.Waiting {
			status = "awaits " + step.Name
		}
	}
	return fmt.Sprintf("%s %v", status, p.State.Missing)
}
