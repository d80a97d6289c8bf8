package audit

import (
	"maps"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
)

// Surprises describes each order whose outcome does not follow from its contents, its sellers, its review and its
// customer's request. It checks only the orders whose IDs begin with prefix.
func (b *Books) Surprises(prefix string) []string {
	f := &faults{}
	for _, id := range slices.Sorted(maps.Keys(b.Orders)) {
		if !strings.HasPrefix(id, prefix) {
			continue
		}
		o, t := b.Orders[id], b.trails[id]
		if want := b.expect(id); !slices.Contains(want, o.Reason) {
			f.add("order %s is %s %q, want %s", id, o.Status, o.Reason, formatReasons(want))
		}
		if o.Basket.Partial && o.Status == order.StatusConfirmed {
			f.checkEqual("order "+id+": lines in stock that were shipped", int64(len(b.due(id).From("").Lines)), int64(len(ownInStock(o))))
		}
		b.checkLeftOut(f, id)
		if waited := t.endedAt.Sub(t.answeredAt); o.Reason == checkout.NotReviewed && waited < b.ReviewWithin {
			f.add("order %s waited %s for its review, want %s", id, waited, b.ReviewWithin)
		}
		if waited := t.sentAt.Sub(t.paidAt); t.grace > 0 && !t.sentAt.IsZero() && waited < t.grace {
			f.add("order %s was sent %s after its payment, want a grace period of %s", id, waited, t.grace)
		}
	}
	return f.texts
}

// expect returns the reasons for which an order may be cancelled, and "" if it may be confirmed. There are several only
// if a late answer or the customer's request races with the saga.
func (b *Books) expect(id string) (reasons []string) {
	o, t := b.Orders[id], b.trails[id]
	switch {
	case basket.HasSoldOut(o.Basket) && (!o.Basket.Partial || len(available(o.Basket)) == 0):
		reasons = []string{checkout.OutOfStock}
	case o.Basket.NeedsReview() && o.Verdict == "":
		reasons = []string{checkout.NotReviewed}
	case o.Verdict == order.VerdictRejected:
		reasons = []string{checkout.Rejected}
	case o.Basket.Card == provider.CardDeclined:
		reasons = []string{checkout.Declined}
	case o.Basket.Card == provider.CardSilent:
		reasons = []string{checkout.NoAnswer}
	case o.Basket.Country == shipping.NoCarrier:
		reasons = []string{checkout.NoCarrier}
	default:
		reasons = []string{""}
	}
	if t.lateVerdict(b.ReviewWithin) {
		reasons = append(reasons, checkout.NotReviewed)
	}
	reasons = b.expectOfSellers(id, reasons)
	if t.request != "" && t.sentAt.IsZero() {
		reasons = append(reasons, checkout.Withdrawn)
	}
	return reasons
}

func ownInStock(o order.Order) []order.Line {
	return o.Basket.From("").Without(basket.SoldOut).Lines
}

func formatReasons(reasons []string) string {
	texts := make([]string, len(reasons))
	for i, reason := range reasons {
		texts[i] = `cancelled "` + reason + `"`
		if reason == "" {
			texts[i] = "confirmed"
		}
	}
	return strings.Join(texts, " or ")
}

// Case counts the orders to which something happened, and how they ended.
type Case struct {
	Name                         string
	Orders, Confirmed, Cancelled int64
	TooLate                      int64 // answers to cancellation requests
}

type caseRule struct {
	name    string
	applies func(order.Order, trail) bool
}

func (b *Books) caseRules() []caseRule {
	lines := func(from, to int) func(order.Order, trail) bool {
		return func(o order.Order, _ trail) bool {
			return from <= len(o.Basket.Lines) && len(o.Basket.Lines) <= to
		}
	}
	approved := func(when func(trail) bool) func(order.Order, trail) bool {
		return func(o order.Order, t trail) bool { return o.Verdict == order.VerdictApproved && when(t) }
	}
	aSeller := func(f func(part) bool) func(order.Order, trail) bool {
		return func(_ order.Order, t trail) bool { return b.anyPart(t.order, f) }
	}
	rules := []caseRule{
		{"basket: 1 line", lines(1, 1)},
		{"basket: 2 to 9 lines", lines(2, 9)},
		{"basket: 10 to 19 lines", lines(10, 19)},
		{"basket: 20 lines or more", lines(20, order.MaxLines)},
		{"basket: a line is sold out", func(o order.Order, t trail) bool { return t.soldOut && !o.Basket.Partial }},
		{"partial: a line is left out", func(_ order.Order, t trail) bool { return t.rejected > 0 && !t.soldOut }},
		{"partial: every line is sold out", func(o order.Order, t trail) bool { return t.soldOut && o.Basket.Partial }},
		{"seller: accepted", aSeller(part.agreed)},
		{"seller: sold out", aSeller(func(p part) bool { return p.soldOut })},
		{"seller: silent", aSeller(func(p part) bool { return p.Offered && !p.Accepted })},
		{"seller: accepted late", aSeller(func(p part) bool { return p.late })},
		{"review: approved early", approved(func(t trail) bool { return t.early })},
		{"review: approved in time", approved(func(t trail) bool { return !t.early && !t.lateVerdict(b.ReviewWithin) })},
		{"review: approved twice", approved(func(t trail) bool { return t.verdicts > 1 })},
		{"review: approved late", approved(func(t trail) bool { return t.lateVerdict(b.ReviewWithin) })},
		{"review: rejected", func(o order.Order, _ trail) bool { return o.Verdict == order.VerdictRejected }},
		{"review: never", func(o order.Order, _ trail) bool { return o.Basket.NeedsReview() && o.Verdict == "" }},
	}
	for _, m := range []moment{beforeReservation, inReservation, inAcceptance, inReview, inPayment, inGrace, inHandOver, afterHandOver, afterConfirmation, afterFailure} {
		rules = append(rules, caseRule{"cancel: " + string(m), func(_ order.Order, t trail) bool { return t.request == m }})
	}
	return rules
}

// Cases counts the orders whose IDs begin with prefix by their size, their sellers, their review, and the moment at which
// the customer asked to cancel. An order can belong to several cases. Cases that did not occur are left out.
func (b *Books) Cases(prefix string) (cases []Case) {
	for _, rule := range b.caseRules() {
		c := Case{Name: rule.name}
		for id, o := range b.Orders {
			if !strings.HasPrefix(id, prefix) || !rule.applies(o, b.trails[id]) {
				continue
			}
			c.Orders++
			c.TooLate += int64(o.CancellationRefusals)
			switch o.Status {
			case order.StatusConfirmed:
				c.Confirmed++
			case order.StatusCancelled:
				c.Cancelled++
			}
		}
		if c.Orders > 0 {
			cases = append(cases, c)
		}
	}
	return cases
}
