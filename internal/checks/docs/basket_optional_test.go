package docs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region optional

var reserveFreeSeats = saga.Step[Basket]{
	Name: "reserve", Each: Basket.seats, Optional: true, OnItemRefusal: Basket.taken,
	Do: saga.SendEach(Basket.reserve), Undo: saga.SendEach(Basket.release), Deadline: 5 * time.Minute,
}

// endregion

func freeSeatsSaga(reserve saga.Step[Basket]) saga.Definition {
	return saga.Define(saga.Process[Basket]{
		Name: "tickets", Version: 1, Events: basketEvents, Steps: []saga.Step[Basket]{reserve},
		Start: saga.StartOn(func(e saga.Event[BasketPlaced]) Basket { return Basket{ID: e.Stream.ID, Seats: e.Payload.Seats} }),
	})
}

var basketType = aggregate.Define("basket", func(n int, _ any) int { return n + 1 }, basketEvents)

func placing(seats ...string) func(int) ([]any, error) {
	return func(int) ([]any, error) { return []any{BasketPlaced{seats}}, nil }
}

func TestOptionalItemsScenario(t *testing.T) {
	t.Parallel()
	tickets := freeSeatsSaga(reserveFreeSeats)
	// region scenario
	sagatest.For(t, tickets).Given(BasketPlaced{Seats: []string{"1A", "1B"}}).
		WhenReply("reserve:1A", saga.ReplyRefused).
		WhenReply("reserve:1B", saga.ReplyDone).
		ThenLeftOut("reserve:1A").ThenCompleted()
	// endregion
}

func TestOptionalItemsGuide(t *testing.T) {
	t.Parallel()
	var baskets *aggregate.Repository[int, any]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		baskets = daybook.Aggregate(app, basketType)
		seats := daybook.Aggregate(app, ResourceType)
		daybook.Command(app, "resource.reserve", seats, Reserve.Decide)
		daybook.Command(app, "resource.release", seats, Release.Decide)
		app.Sagas(freeSeatsSaga(reserveFreeSeats))
	})
	for _, c := range []struct{ seats, progress, why string }{
		{"1A", "[completed completed completed] []", "was completed"},
		{"1A 1B", "[completed completed left out completed] [1A]", "; left out: reserve:1A."},
		{"1B", "[compensated left out left out] [1B]", "because all items of reserve were left out"},
	} {
		id := strings.ReplaceAll(c.seats, " ", "")
		_, err := baskets.Handle(t.Context(), id, placing(strings.Fields(c.seats)...))
		livetest.Check(t, err)
		app.Settle(t)
		p, err := daybook.ReadSaga[Basket](t.Context(), app.App, "tickets", id)
		livetest.Check(t, err)
		statuses := []saga.Status{p.Status, p.Steps[0].Status}
		for _, item := range p.Steps[0].Items {
			statuses = append(statuses, item.Status)
		}
		e, err := admin.Explain(t.Context(), app.Pool, "tickets", id)
		if got := fmt.Sprint(statuses, p.State.Taken); err != nil || got != c.progress || !strings.Contains(e.Sentence, c.why) {
			t.Errorf("%s: got %s, %q, %v; want %s and %q", c.seats, got, e.Sentence, err, c.progress, c.why)
		}
	}
}

// seatChange is a Reserve or a Release that names its aggregate, as a bus without an App requires.
type seatChange struct {
	Seat, Basket string
	Releases     bool
}

func (c seatChange) decide(holder string) ([]HolderChanged, error) {
	if c.Releases {
		return Release{c.Basket}.Decide(holder)
	}
	return Reserve{c.Basket}.Decide(holder)
}

// Whatever happens, a basket holds exactly the seats that its saga has not left out.
func TestOptionalItemsCrashEverywhere(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	step := reserveFreeSeats
	step.Do = saga.SendEach(func(b Basket, seat string) (string, seatChange) { return seat, seatChange{seat, b.ID, false} })
	step.Undo = saga.SendEach(func(b Basket, seat string) (string, seatChange) { return seat, seatChange{seat, b.ID, true} })
	sagatest.CrashEverywhere(t, freeSeatsSaga(step), sagatest.Crashes{
		Handlers: func(w sagatest.World, b *bus.Bus) {
			seats := aggregate.NewRepository(w.Store, ResourceType)
			bus.HandleAggregate(b, bus.TypeOf[seatChange]("seat.change"), seats, func(c seatChange) string { return c.Seat }, seatChange.decide)
		},
		Start: func(ctx context.Context, w sagatest.World) error {
			_, takeErr := aggregate.NewRepository(w.Store, ResourceType).Handle(ctx, "1B", Reserve{"other"}.Decide)
			_, err := aggregate.NewRepository(w.Store, basketType).Handle(ctx, "1", placing("1A", "1B", "1C"))
			return errors.Join(takeErr, err)
		},
		Check: func(ctx context.Context, w sagatest.World, _ sagatest.State) error {
			e, err := admin.Explain(ctx, w.Pool, "tickets", "1")
			for _, id := range []string{"1A", "1B", "1C"} {
				leftOut := slices.ContainsFunc(e.Other, func(s admin.StepInfo) bool { return s.Item == id && s.LeftOut != "" })
				if seat, loadErr := aggregate.NewRepository(w.Store, ResourceType).Load(ctx, id); loadErr != nil || (seat.State == "1") == leftOut {
					err = errors.Join(err, loadErr, fmt.Errorf("seat %s is held by %q, left out: %v", id, seat.State, leftOut))
				}
			}
			return err
		},
	})
}
