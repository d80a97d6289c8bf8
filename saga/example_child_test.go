package saga_test

import (
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/saga"
)

// Tour is the state of a journey through several cities, and Stay that of the child for one of them.
type Tour struct {
	Stays   map[string]Stay
	Skipped []string
}

type Stay struct{ City, Traveller string }

type (
	CancelRoom struct{ Traveller string }
	BookGuide  struct{ Traveller string }
)

func planTour(e saga.Event[JourneyPlanned]) Tour {
	return Tour{Stays: map[string]Stay{"oslo": {"oslo", e.Payload.Traveller}, "rome": {"rome", e.Payload.Traveller}}}
}

func staysOf(t *Tour) *map[string]Stay { return &t.Stays }
func (t Tour) cities() []string        { return slices.Sorted(maps.Keys(t.Stays)) }

func (t Tour) skip(city, code string) Tour {
	t.Skipped = append(t.Skipped, city)
	return t
}

func (s Stay) reserveRoom() (string, ReserveRoom) { return s.City, ReserveRoom{s.Traveller} }
func (s Stay) cancelRoom() (string, CancelRoom)   { return s.City, CancelRoom{s.Traveller} }
func (s Stay) bookGuide() (string, BookGuide)     { return s.City, BookGuide{s.Traveller} }

// Each city of a tour needs a room and then a guide. If a city has no guide, its room is cancelled, and the tour goes on
// without that city.
func ExampleChild() {
	stay := []saga.Step[Stay]{
		{Name: "room", Do: saga.Send(Stay.reserveRoom), Undo: saga.Send(Stay.cancelRoom)},
		{Name: "guide", Do: saga.Send(Stay.bookGuide), NothingToUndo: "a guide is paid on the day"},
	}
	tour := saga.Define(saga.Process[Tour]{
		Name: "tour", Version: 1, Events: journeyEvents, Start: saga.StartOn(planTour),
		Steps: []saga.Step[Tour]{
			{Name: "city", Each: Tour.cities, Do: saga.Child(staysOf, stay), Optional: true, OnItemRefusal: Tour.skip},
		},
	})
	fmt.Println(tour.Validate())
	// Output:
	// <nil>
}
