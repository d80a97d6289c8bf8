package main

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// A trip is the saga that fills the stores of the fanout and operations groups.
const (
	trips     = 500 // sagas in a backlog
	tripSteps = 4
)

type (
	booked struct{ Legs int }
	move   struct {
		Trip string
		Leg  int
	}
	moved struct{ Leg int }
)

var (
	legEvents  = eventstore.NewCatalog(eventstore.TypeOf[moved]("trip.moved"))
	tripEvents = eventstore.Join(eventstore.NewCatalog(eventstore.TypeOf[booked]("booking.booked")), legEvents)
	tripMove   = bus.TypeOf[move]("trip.move")
	tripType   = aggregate.Define("trip", func(n int, _ moved) int { return n + 1 }, legEvents)
)

// trip is the state of a saga.
type trip struct {
	ID  string
	Leg int
}

func (t trip) move() (string, move)         { return "", move{Trip: t.ID, Leg: t.Leg} }
func (t trip) moved(saga.Event[moved]) trip { t.Leg++; return t }
func beginTrip(e saga.Event[booked]) trip   { return trip{ID: e.Stream.ID} }

var tripSaga = saga.Define(saga.Process[trip]{
	Name: "trip", Version: 1, Events: tripEvents, Start: saga.StartOn(beginTrip), Steps: tripLegs(),
})

func tripLegs() (steps []saga.Step[trip]) {
	for i := range tripSteps {
		steps = append(steps, saga.Step[trip]{
			Name: fmt.Sprintf("leg-%d", i+1), Do: saga.Send(trip.move), Undo: saga.Send(trip.move), Deadline: time.Hour,
			Succeeded: []saga.Answer[trip]{saga.On(trip.moved)},
		})
	}
	return steps
}
