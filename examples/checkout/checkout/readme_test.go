package checkout

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/saga"
)

// The short form of the saga in the project's README is a valid definition.
func TestShortFormIsValid(t *testing.T) {
	t.Parallel()
	var card payments
	// region short
	checkout := saga.Define(saga.Process[Order]{
		Name: "checkout", Version: 1, Events: Events, Start: saga.StartOn(begin),
		CancelOn:      answers{saga.OnKey(withdrawn, Order.withdrawn)},
		CancelRefused: saga.Send(Order.tooLate),
		Steps: steps{
			{Name: "reserve", Each: Order.skus, Do: saga.SendEach(Order.reserve), Undo: saga.SendEach(Order.release),
				Succeeded: answers{saga.On(Order.reserved)}, Refused: answers{saga.On(Order.soldOut)}},
			{Name: "review", If: Order.needsReview, Do: saga.Wait[Order](), Earlier: saga.IgnoreEarlier, Deadline: 48 * time.Hour,
				Succeeded: answers{saga.OnKey(approved, Order.approved)}, NothingToUndo: "only waits"},
			{Name: "pay", Do: saga.Call(card.charge, nil), Undo: saga.Call(card.refund, nil),
				Succeeded: answers{saga.OnKey(paid, Order.paid)}},
			{Name: "grace", Do: saga.Until(Order.graceEnds)},
			{Name: "ship", Do: saga.Send(Order.dispatch), Pivot: true},
		},
	})
	// endregion
	if err := checkout.Validate(); err != nil {
		t.Error(err)
	}
}
