package docs

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/saga"
)

// region outcome

func TestTripIsBooked(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTrips)
	if _, err := app.Send(t.Context(), "7", PlanTrip{Seat: "12A", Room: "101"}); err != nil {
		t.Fatal(err)
	}
	app.Settle(t)
	trip, err := daybook.ReadSaga[Trip](t.Context(), app.App, "booking", "7")
	if err != nil || trip.Status != saga.Completed {
		t.Errorf("status %q, %v; want completed", trip.Status, err)
	}
}

// endregion

// region advance

var ExpireSeat = saga.After("expire-seat", 24*time.Hour, TripType.Catalog(),
	saga.When(func(e saga.Event[TripPlanned]) (string, Release) { return e.Payload.Seat, Release{e.Stream.ID} }),
	saga.Unless()) // no event cancels it

func TestSeatExpires(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	app := daybooktest.StartAt(t, start, daybook.Config{}, func(app *daybook.App) {
		registerTrips(app)
		app.Sagas(ExpireSeat)
	})
	wantHolder := func(want string) {
		t.Helper()
		seat, err := aggregate.NewRepository(app.Store(), ResourceType).Load(t.Context(), "12A")
		if err != nil || seat.State != want {
			t.Errorf("holder %q, %v; want %q", seat.State, err, want)
		}
	}
	if _, err := app.Send(t.Context(), "7", PlanTrip{Seat: "12A", Room: "101"}); err != nil {
		t.Fatal(err)
	}
	app.Advance(t, 23*time.Hour)
	wantHolder("7")
	app.Advance(t, time.Hour)
	wantHolder("")
}

// endregion
