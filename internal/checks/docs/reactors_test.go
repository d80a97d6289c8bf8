package docs

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	SendItinerary struct{}
	CancelTrip    struct{}
	SeatSold      struct{}
)

// region held

type SeatHeld struct {
	Trip      string
	ExpiresAt time.Time
}

// endregion

var travelEvents = eventstore.Join(TripType.Catalog(), eventstore.NewCatalog(
	eventstore.TypeOf[Paid]("trip.paid"), eventstore.TypeOf[SeatHeld]("seat.held"), eventstore.TypeOf[SeatSold]("seat.sold")))

// region reactor

var Itinerary = saga.NewReactor("itinerary", travelEvents,
	saga.When(func(e saga.Event[Paid]) (string, SendItinerary) { return e.Payload.Trip, SendItinerary{} }))

// endregion

// region after

var CancelUnpaid = saga.After("cancel-unpaid", 24*time.Hour, travelEvents,
	saga.When(func(e saga.Event[TripPlanned]) (string, CancelTrip) { return e.Stream.ID, CancelTrip{} }),
	saga.Unless(saga.KeyOf(func(e saga.Event[Paid]) string { return e.Payload.Trip }).Earlier(saga.CountEarlier)))

// endregion

// region held

var ExpireHold = saga.After("expire-hold", 0, travelEvents,
	saga.When(func(e saga.Event[SeatHeld]) (string, Release) { return e.Stream.ID, Release{e.Payload.Trip} }),
	saga.Unless(saga.KeyOf(func(e saga.Event[SeatSold]) string { return e.Stream.ID })),
	saga.CountFrom(func(e saga.Event[SeatHeld]) time.Time { return e.Payload.ExpiresAt }))

// endregion

// farFuture is later than the clock of any scenario.
var farFuture = time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)

func TestReactorGuide(t *testing.T) {
	t.Parallel()
	sagatest.For(t, Itinerary).When(Paid{"7"}).ThenSendsTo("7", SendItinerary{})

	planned := func() *sagatest.Scenario { return sagatest.For(t, CancelUnpaid).In("trip-7").Given(TripPlanned{}) }
	planned().After(24*time.Hour).ThenSendsTo("7", CancelTrip{})
	planned().WhenKeyed(Paid{"7"}).After(24 * time.Hour).ThenNothing()

	held := func(until time.Time) *sagatest.Scenario {
		return sagatest.For(t, ExpireHold).In("seat-12A").Given(SeatHeld{"7", until})
	}
	held(farFuture).After(365*day).ThenNothing().After(250*365*day).ThenSendsTo("12A", Release{"7"})
	held(farFuture).WhenKeyed(SeatSold{}).ThenNothing().ThenCompleted()
}
