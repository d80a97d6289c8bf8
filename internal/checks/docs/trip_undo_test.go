package docs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// region refund

type Purse struct {
	Cents int64
	Fares map[string]int64 // what each trip has taken
}

type FareBooked struct {
	Trip  string
	Cents int64 // negative for a refund
}

func (p Purse) Evolve(e FareBooked) Purse {
	fares := map[string]int64{}
	maps.Copy(fares, p.Fares)
	fares[e.Trip] += e.Cents
	return Purse{p.Cents - e.Cents, fares}
}

type RefundFare struct{ Trip string }

func (c RefundFare) Decide(p Purse) ([]FareBooked, error) {
	taken := p.Fares[c.Trip]
	if taken == 0 {
		return nil, nil // the fare was never taken, or is already refunded
	}
	return []FareBooked{{c.Trip, -taken}}, nil
}

// endregion

type TakeFare struct{ Trip string }

// The handler's error is only declared, so the saga undoes a step that has taken nothing.
func TestUndoRefundsOnlyWhatItsStepTook(t *testing.T) {
	t.Parallel()
	errBlocked := errors.New("the purse is blocked")
	var purses *aggregate.Repository[Purse, FareBooked]
	app := daybooktest.Start(t, daybook.Config{Accept: []string{"saga-refusal-undeclared"}}, func(app *daybook.App) {
		daybook.Command(app, "trip.plan", daybook.Aggregate(app, TripType), PlanTrip.Decide)
		daybook.Command(app, "resource.reserve", daybook.Aggregate(app, ResourceType), Reserve.Decide)
		purses = daybook.Aggregate(app, aggregate.Define("purse", Purse.Evolve,
			eventstore.NewCatalog(eventstore.TypeOf[FareBooked]("purse.fare-booked")), aggregate.Refuses("blocked", errBlocked)))
		daybook.Command(app, "purse.refund", purses, RefundFare.Decide)
		daybook.Handle(app, "purse.take", func(ctx context.Context, id string, c TakeFare) (bus.Reply, error) {
			if c.Trip == "2" {
				return bus.Reply{}, errBlocked
			}
			_, err := purses.Handle(ctx, id, func(Purse) ([]FareBooked, error) { return []FareBooked{{c.Trip, 100}}, nil })
			return bus.Reply{}, err
		})
		app.Sagas(saga.Define(saga.Process[Trip]{
			Name: "fare", Version: 1, Events: TripType.Catalog(),
			Start: saga.StartOn(func(e saga.Event[TripPlanned]) Trip { return Trip{ID: e.Stream.ID, Room: e.Payload.Room} }),
			Steps: []saga.Step[Trip]{
				{
					Name: "fare", Do: saga.Send(func(t Trip) (string, TakeFare) { return t.ID, TakeFare{t.ID} }),
					Undo: saga.Send(func(t Trip) (string, RefundFare) { return t.ID, RefundFare{t.ID} }),
				},
				{Name: "room", Do: saga.Send(Trip.reserveRoom), Pivot: true},
			},
		}))
	})
	for n, want := range []int64{-100, 0, 0} { // the last trip finds the room taken
		id := fmt.Sprint(n + 1)
		livetest.Check(t, planTrip(t.Context(), app.App, id, "", "101"))
		if purse, err := purses.Load(t.Context(), id); err != nil || purse.State.Cents != want {
			t.Errorf("purse %s has %d, %v; want %d", id, purse.State.Cents, err, want)
		}
	}
}
