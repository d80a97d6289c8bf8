package docs

import (
	"fmt"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// region refund

type (
	FareBooked struct{ Cents int64 } // negative for a refund
	TakeFare   struct{ Cents int64 }
	RefundFare struct{ Cents int64 }
)

func (c TakeFare) Decide(int64) ([]FareBooked, error)   { return []FareBooked{{c.Cents}}, nil }
func (c RefundFare) Decide(int64) ([]FareBooked, error) { return []FareBooked{{-c.Cents}}, nil }

// endregion

// The second trip's decision panics, so its step is undone although it has taken nothing.
func TestUndoRefundsOnlyWhatItsStepTook(t *testing.T) {
	t.Parallel()
	var purses *aggregate.Repository[int64, FareBooked]
	app := daybooktest.Start(t, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(app *daybook.App) {
		daybook.Command(app, "trip.plan", daybook.Aggregate(app, TripType), PlanTrip.Decide)
		daybook.Command(app, "resource.reserve", daybook.Aggregate(app, ResourceType), Reserve.Decide)
		purses = daybook.Aggregate(app, aggregate.Define("purse", func(cents int64, e FareBooked) int64 { return cents - e.Cents },
			eventstore.NewCatalog(eventstore.TypeOf[FareBooked]("purse.fare-booked"))))
		daybook.Command(app, "purse.refund", purses, RefundFare.Decide)
		daybook.Command(app, "purse.take", purses, func(c TakeFare, cents int64) ([]FareBooked, error) {
			if c.Cents == 200 {
				panic("the purse is broken")
			}
			return c.Decide(cents)
		})
		fares := map[string]int64{"1": 100, "2": 200, "3": 300}
		app.Sagas(saga.Define(saga.Process[Trip]{
			Name: "fare", Version: 1, Events: TripType.Catalog(),
			Start: saga.StartOn(func(e saga.Event[TripPlanned]) Trip { return Trip{ID: e.Stream.ID, Room: e.Payload.Room} }),
			Steps: []saga.Step[Trip]{
				{
					Name: "fare", Do: saga.Send(func(t Trip) (string, TakeFare) { return t.ID, TakeFare{fares[t.ID]} }),
					Undo: saga.Send(func(t Trip) (string, RefundFare) { return t.ID, RefundFare{fares[t.ID]} }), Retry: saga.Retry{Attempts: 1},
				},
				{Name: "room", Do: saga.Send(Trip.reserveRoom), Pivot: true},
			},
		}))
	})
	for n, want := range []int64{-100, 0, 0} { // the last trip finds the room taken
		id := fmt.Sprint(n + 1)
		_, err := app.Send(t.Context(), id, PlanTrip{Room: "101"})
		livetest.Check(t, err)
		livetest.Eventually(t, "the saga ends", func() bool {
			p, _ := daybook.ReadSaga[Trip](t.Context(), app.App, "fare", id)
			return !p.EndedAt.IsZero()
		})
		if purse, err := purses.Load(t.Context(), id); err != nil || purse.State != want {
			t.Errorf("purse %s has %d, %v; want %d", id, purse.State, err, want)
		}
	}
}
