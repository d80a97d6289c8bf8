package audit

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/stock"
)

// moment is how far an order had come in the log when its customer asked to cancel.
type moment string

const (
	beforeReservation moment = "before the reservation"
	inReservation     moment = "during the reservation"
	inReview          moment = "during the review"
	inPayment         moment = "during the payment"
	inGrace           moment = "in the grace period"
	inHandOver        moment = "during the hand-over"
	afterHandOver     moment = "after the hand-over"
	afterConfirmation moment = "after the confirmation"
	afterFailure      moment = "after a failure"
)

// trail holds what the aggregates do not keep: when the events of an order happened, and in which order.
type trail struct {
	grace    time.Duration
	answered int // lines that were reserved or sold out
	soldOut  bool
	verdicts int
	early    bool   // the first verdict came before the last line was answered
	request  moment // empty without a request

	answeredAt, verdictAt, paidAt, sentAt, endedAt time.Time
}

// follow adds an event to the trail of its order. The books must not contain the event yet.
func (b *Books) follow(recorded eventstore.RecordedEvent, event any) {
	id, at := recorded.Stream.ID, recorded.RecordedAt
	switch e := event.(type) {
	case stock.Reserved:
		id = e.Order
	case stock.Rejected:
		id = e.Order
	}
	t, o := b.trails[id], b.Orders[id]
	switch e := event.(type) {
	case order.Submitted:
		t.grace = e.Grace
	case stock.Reserved:
		t.answered++
		t.answeredAt = at
	case stock.Rejected:
		t.answered++
		t.soldOut = true
	case order.Approved, order.Rejected:
		t.verdicts++
		if t.verdicts == 1 {
			t.verdictAt = at
			t.early = t.answered < len(o.Contents().Lines) && o.Status == order.StatusOpen
		}
	case payment.Taken:
		t.paidAt = at
	case order.Sent:
		t.sentAt = at
	case order.Cancelled, order.Confirmed:
		t.endedAt = at
	case order.CancellationRequested:
		t.request = t.momentAt(at, o)
	default:
		return
	}
	b.trails[id] = t
}

func (t trail) momentAt(at time.Time, o order.Order) moment {
	switch {
	case o.Status == order.StatusConfirmed:
		return afterConfirmation
	case o.Status == order.StatusSent:
		return afterHandOver
	case o.Status == order.StatusCancelled || t.soldOut || o.Verdict == order.VerdictRejected:
		return afterFailure
	case t.answered == 0:
		return beforeReservation
	case t.answered < len(o.Contents().Lines):
		return inReservation
	case needsReview(o) && o.Verdict == "":
		return inReview
	case t.paidAt.IsZero():
		return inPayment
	case at.Before(t.paidAt.Add(t.grace)):
		return inGrace
	}
	return inHandOver
}

// lateVerdict reports whether the first verdict came after the earliest time at which the review could expire.
func (t trail) lateVerdict(within time.Duration) bool {
	return t.verdicts > 0 && !t.early && t.verdictAt.After(t.answeredAt.Add(within))
}

func needsReview(o order.Order) bool { return o.Basket != nil && o.Basket.NeedsReview() }
