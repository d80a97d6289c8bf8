package docs

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region each

type GuestNamed struct{ Seat string }

var bySeat = saga.ItemKeyOf(func(e saga.Event[GuestNamed]) (key, item string) { return e.Stream.ID, e.Payload.Seat })

var awaitGuests = saga.Step[Basket]{
	Name: "guest", Each: Basket.seats, Do: saga.Wait[Basket](),
	Succeeded: []saga.Answer[Basket]{saga.OnKey(bySeat, func(b Basket, _ saga.Event[GuestNamed]) Basket { return b })},
	Earlier:   saga.IgnoreEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits",
}

// endregion

func TestBasketWaitsForEachGuest(t *testing.T) {
	t.Parallel()
	sagatest.For(t, saga.Define(saga.Process[Basket]{
		Name: "guests", Version: 1, Steps: []saga.Step[Basket]{awaitGuests},
		Events: eventstore.Join(basketEvents, eventstore.NewCatalog(eventstore.TypeOf[GuestNamed]("basket.guest-named"))),
		Start:  saga.StartOn(func(e saga.Event[BasketPlaced]) Basket { return Basket{Seats: e.Payload.Seats} }),
	})).Given(BasketPlaced{Seats: []string{"1A", "1B"}}).
		WhenKeyed(GuestNamed{"1B"}).ThenRunning().
		WhenKeyed(GuestNamed{"9Z"}).ThenRunning().
		WhenKeyed(GuestNamed{"1A"}).ThenCompleted()
}

// region expiry

type Hold struct{ ExpiresAt time.Time }

func (h Hold) expiry() time.Time { return h.ExpiresAt }

var awaitSale = saga.Step[Hold]{
	Name: "sale", Do: saga.Wait[Hold](), Succeeded: sold, DeadlineAt: Hold.expiry,
	Earlier: saga.IgnoreEarlier, NothingToUndo: "only waits",
}

// endregion

var sold = []saga.Answer[Hold]{saga.OnKey(
	saga.KeyOf(func(e saga.Event[SeatSold]) string { return e.Stream.ID }),
	func(h Hold, _ saga.Event[SeatSold]) Hold { return h })}

func TestWaitEndsAtTheExpiryOfItsHold(t *testing.T) {
	t.Parallel()
	sale := saga.Define(saga.Process[Hold]{
		Name: "sale", Version: 1, Events: travelEvents, Steps: []saga.Step[Hold]{awaitSale},
		Start: saga.StartOn(func(e saga.Event[SeatHeld]) Hold { return Hold{e.Payload.ExpiresAt} }),
	})
	sagatest.For(t, sale).Given(SeatHeld{ExpiresAt: farFuture}).After(365 * day).WhenKeyed(SeatSold{}).ThenCompleted()
	sagatest.For(t, sale).Given(SeatHeld{ExpiresAt: farFuture}).WhenDeadline("sale").ThenCompensated()
	sagatest.For(t, sale).Given(SeatHeld{ExpiresAt: time.Unix(0, 0)}).ThenCompensated()
}
