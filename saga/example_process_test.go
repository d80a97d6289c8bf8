package saga_test

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

// The events and commands of a journey, which books both a flight and a hotel, or neither.
type (
	JourneyPlanned struct{ Traveller string }
	SeatReserved   struct{ Seat string }
	PlaneFull      struct{}
	RoomReserved   struct{}
	ReserveSeat    struct{ Traveller string }
	ReleaseSeat    struct{ Seat string }
	ReserveRoom    struct{ Traveller string }
	ConfirmJourney struct{ Seat string }
	GiveUpJourney  struct{}
	Reminder       struct{}
	SendItinerary  struct{}
)

var journeyEvents = eventstore.NewCatalog(
	eventstore.TypeOf[JourneyPlanned]("journey.planned"), eventstore.TypeOf[SeatReserved]("seat.reserved"),
	eventstore.TypeOf[PlaneFull]("plane.full"), eventstore.TypeOf[RoomReserved]("room.reserved"),
)

// Journey is the saga's state.
type Journey struct{ ID, Traveller, Seat string }

func plan(e saga.Event[JourneyPlanned]) Journey {
	return Journey{ID: e.Stream.ID, Traveller: e.Payload.Traveller}
}

func (j Journey) reserveSeat() (string, ReserveSeat) { return "flights", ReserveSeat{j.Traveller} }
func (j Journey) releaseSeat() (string, ReleaseSeat) { return "flights", ReleaseSeat{j.Seat} }
func (j Journey) reserveRoom() (string, ReserveRoom) { return "hotels", ReserveRoom{j.Traveller} }
func (j Journey) confirm() (string, ConfirmJourney)  { return j.ID, ConfirmJourney{j.Seat} }
func (j Journey) giveUp() (string, GiveUpJourney)    { return j.ID, GiveUpJourney{} }

func (j Journey) seated(e saga.Event[SeatReserved]) Journey { j.Seat = e.Payload.Seat; return j }
func (j Journey) full(saga.Event[PlaneFull]) Journey        { return j }
func (j Journey) housed(saga.Event[RoomReserved]) Journey   { return j }

// This process reserves a seat and then a room. If the hotel's handler refuses its command, the seat is released.
func ExampleDefine() {
	type answers = []saga.Answer[Journey]
	journey := saga.Define(saga.Process[Journey]{
		Name: "journey", Version: 1, Events: journeyEvents, Start: saga.StartOn(plan),
		Steps: []saga.Step[Journey]{
			{
				Name: "flight", Do: saga.Send(Journey.reserveSeat), Undo: saga.Send(Journey.releaseSeat),
				Succeeded: answers{saga.On(Journey.seated)}, Refused: answers{saga.On(Journey.full)}, Deadline: time.Hour,
			},
			{Name: "hotel", Do: saga.Send(Journey.reserveRoom), Succeeded: answers{saga.On(Journey.housed)}, Pivot: true},
		},
		Completed: saga.Send(Journey.confirm), Compensated: saga.Send(Journey.giveUp),
	})
	fmt.Println(journey.Validate())
	fmt.Print(journey.Diagram())
	// Output:
	// <nil>
	// flowchart TD
	//   begin(["journey.planned"])
	//   s1["flight<br/>ReserveSeat"]
	//   s2{{"hotel<br/>ReserveRoom<br/>no way back from here"}}
	//   completed(["completed<br/>ConfirmJourney"])
	//   begin --> s1
	//   s1 -->|"seat.reserved"| s2
	//   s2 -->|"room.reserved"| completed
	//   u1[/"undo flight<br/>ReleaseSeat"/]
	//   u1 --> compensated
	//   compensated(["compensated<br/>GiveUpJourney"])
	//   s1 -.->|"plane.full"| compensated
	//   s1 -.->|"no outcome within 1h0m0s"| u1
	//   s2 -.->|"refused"| u1
}

// Validate reports the mistakes that could keep a saga from reaching a definite end.
func ExampleDefinition_validate() {
	invalid := saga.Define(saga.Process[Journey]{
		Name: "journey", Version: 1, Events: journeyEvents, Start: saga.StartOn(plan),
		Steps: []saga.Step[Journey]{
			{Name: "flight", Do: saga.Send(Journey.reserveSeat), Deadline: time.Hour},
			{Name: "hotel", Do: saga.Send(Journey.reserveRoom), Pivot: true},
			{Name: "seat", Do: saga.Send(Journey.reserveSeat), Refused: []saga.Answer[Journey]{saga.On(Journey.full)}},
		},
	})
	fmt.Println(invalid.Validate())
	// Output:
	// saga: define "journey" version 1: step "flight": the step is before the pivot and has neither Undo nor NothingToUndo: set Undo, or say in NothingToUndo why none is needed, or make it the Pivot
	// saga: define "journey" version 1: step "flight": the step has a Deadline and no Undo, but may still succeed after the deadline: set Undo, or leave Deadline out
	// saga: define "journey" version 1: step "seat": the step has Refused or Failed and no Succeeded, so any executed command would count as a success: list the success event in Succeeded
	// saga: define "journey" version 1: step "seat": the step can be refused after the pivot, where the saga cannot compensate: move the step before the pivot, or remove Refused
}
