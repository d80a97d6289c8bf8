package audit

import (
	"slices"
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
	inAcceptance      moment = "while a seller is asked"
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
	order    string // the ID
	grace    time.Duration
	answered int      // lines that were reserved or sold out
	soldOut  bool     // so much is sold out that the order must be cancelled
	rejected int      // lines that were sold out
	kept     []string // SKUs that were reserved and not released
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
	case stock.Released:
		id = e.Order
	}
	t, o := b.trails[id], b.Orders[id]
	switch e := event.(type) {
	case order.Submitted:
		t.order, t.grace = id, e.Grace
	case stock.Reserved:
		t.answered++
		t.answeredAt = at
		t.kept = append(t.kept, recorded.Stream.ID)
	case stock.Released:
		t.kept = slices.DeleteFunc(t.kept, func(sku string) bool { return sku == recorded.Stream.ID })
	case stock.Rejected:
		t.answered++
		t.rejected++
		b.followRejection(recorded.Stream.ID, e)
		t.soldOut = !o.Basket.Partial || t.rejected == len(o.Basket.Lines)
	case order.Approved, order.Rejected:
		t.verdicts++
		if t.verdicts == 1 {
			t.verdictAt = at
			t.early = t.answered < len(o.Basket.Lines) && o.Status == order.StatusOpen
		}
	case payment.Taken:
		t.paidAt = at
	case order.Sent:
		t.sentAt = at
	case order.Cancelled, order.Confirmed:
		t.endedAt = at
	case order.CancellationRequested:
		t.request = t.momentAt(at, o, b.anyPart(id, func(p part) bool { return p.Open && !p.Accepted }))
	default:
		return
	}
	b.trails[id] = t
}

func (t trail) momentAt(at time.Time, o order.Order, sellerAsked bool) moment {
	switch {
	case o.Status == order.StatusConfirmed:
		return afterConfirmation
	case o.Status == order.StatusSent:
		return afterHandOver
	case o.Status == order.StatusCancelled || t.soldOut || o.Verdict == order.VerdictRejected:
		return afterFailure
	case t.answered == 0:
		return beforeReservation
	case t.answered < len(o.Basket.Lines):
		return inReservation
	case sellerAsked:
		return inAcceptance
	case o.Basket.NeedsReview() && o.Verdict == "":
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

// due returns the lines for which an order counts. For a confirmed partial order, they are those that the warehouse has
// kept of the shop's own, and all lines of the sellers whose parts stand, whatever was charged and put into the parcel.
func (b *Books) due(id string) order.Basket {
	o := b.Orders[id]
	due := o.Basket
	if due.Partial && o.Status == order.StatusConfirmed {
		due.Lines = slices.DeleteFunc(slices.Clone(due.Lines), func(l order.Line) bool {
			if l.Seller != "" {
				return !b.part(id, l.Seller).stands()
			}
			return !slices.Contains(b.trails[id].kept, l.SKU)
		})
	}
	return due
}
