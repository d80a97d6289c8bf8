package docs

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

func TestNewInstancesUseTheHighestVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		trips := daybook.Aggregate(app, TripType)
		resources := daybook.Aggregate(app, ResourceType)
		daybook.Command(app, "trip.plan", trips, PlanTrip.Decide)
		daybook.Command(app, "resource.reserve", resources, Reserve.Decide)
		daybook.Command(app, "resource.release", resources, Release.Decide)
		// region version
		releaseRoom := func(t Trip) (string, Release) { return t.Room, Release{t.ID} }
		bookingV2 := saga.Define(saga.Process[Trip]{
			Name: "booking", Version: 2, Events: TripType.Catalog(),
			Start: saga.StartOn(func(e saga.Event[TripPlanned]) Trip {
				return Trip{e.Stream.ID, e.Payload.Seat, e.Payload.Room}
			}),
			Steps: []saga.Step[Trip]{
				{Name: "room", Do: saga.Send(Trip.reserveRoom), Undo: saga.Send(releaseRoom)},
				{Name: "seat", Do: saga.Send(Trip.reserveSeat), Pivot: true},
			},
		})
		app.Sagas(Booking, bookingV2) // version 1 stays until its instances have ended
		// endregion
	})
	_, err := app.Send(t.Context(), "101", Reserve{"another trip"})
	livetest.Check(t, err)
	livetest.Check(t, planTrip(t.Context(), app.App, "1", "12A", "101"))
	// Version 1 would have reserved the seat, and released it again.
	reply, err := app.Send(t.Context(), "12A", Reserve{"2"})
	if err != nil || reply.Version != 1 {
		t.Errorf("reserve the seat: %+v, %v; want its first event", reply, err)
	}
}
