package audit

import (
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/stock"
)

// part is what the log says about one seller's lines of an order.
type part struct {
	seller.Part
	soldOut bool // the warehouse has rejected one of the lines
	late    bool // the acceptance has followed a withdrawal

	offeredAt, acceptedAt, withdrawnAt time.Time // of the first such event
}

// agreed reports whether the seller had its lines in stock, and accepted an offer that still stood.
func (p part) agreed() bool { return !p.soldOut && p.Accepted && !p.late }

// stands reports whether the seller has agreed, and was never told that the order is withdrawn.
func (p part) stands() bool { return p.agreed() && p.withdrawnAt.IsZero() }

// inTime reports whether the seller has agreed before the earliest time at which the offer could expire.
func (p part) inTime(within time.Duration) bool {
	return p.agreed() && !p.acceptedAt.After(p.offeredAt.Add(within))
}

func (b *Books) part(id, name string) part { return b.parts[seller.Ref{Order: id, Seller: name}.ID()] }

// anyPart reports whether f holds for the part of one of an order's sellers.
func (b *Books) anyPart(id string, f func(part) bool) bool {
	return slices.ContainsFunc(b.Orders[id].Basket.Sellers(), func(name string) bool { return f(b.part(id, name)) })
}

// followSeller adds an event to its part.
func (b *Books) followSeller(recorded eventstore.RecordedEvent, e seller.Event) {
	p := b.parts[recorded.Stream.ID]
	switch e.(type) {
	case seller.Offered:
		p.offeredAt = recorded.RecordedAt
	case seller.Accepted:
		p.acceptedAt, p.late = recorded.RecordedAt, !p.withdrawnAt.IsZero()
	case seller.Withdrawn:
		if p.withdrawnAt.IsZero() {
			p.withdrawnAt = recorded.RecordedAt
		}
	case seller.LabelBought, seller.LabelVoided:
	}
	p.Part = p.Evolve(e)
	b.parts[recorded.Stream.ID] = p
}

// followRejection marks the seller of a rejected line as sold out.
func (b *Books) followRejection(sku string, e stock.Rejected) {
	for _, line := range b.Orders[e.Order].Basket.Lines {
		if line.SKU == sku && line.Seller != "" {
			p := b.part(e.Order, line.Seller)
			p.soldOut = true
			b.parts[seller.Ref{Order: e.Order, Seller: line.Seller}.ID()] = p
		}
	}
}

// Unwithdrawn returns the number of sellers that have accepted after a withdrawal, and have no answer yet.
func (b *Books) Unwithdrawn() (n int) {
	for _, p := range b.parts {
		if p.late && p.Open {
			n++
		}
	}
	return n
}

// checkSellers checks that each seller of a confirmed order is open and has one label, unless it is left out. Nothing
// may remain of any other part. checkOrder checks the stock and the money of both kinds.
func (b *Books) checkSellers(f *faults, id string) {
	o := b.Orders[id]
	confirmed := o.Status == order.StatusConfirmed
	for _, name := range o.Basket.Sellers() {
		p, label := b.part(id, name), "order "+id+": seller "+name
		kept := confirmed && p.stands()
		if confirmed && !kept && !o.Basket.Partial {
			f.add("%s is missing, but the customer wants everything", label)
		}
		if p.Open && !kept {
			f.add("%s was not told that the order is withdrawn", label)
		}
		var labels int64
		if kept {
			labels = 1
		}
		f.checkEqual(label+": valid labels", p.Labels, labels)
	}
}

// checkSellersCharged checks that a charge includes no seller that had not agreed, even if it was refunded.
func (b *Books) checkSellersCharged(f *faults, id string, charged int64) {
	contents := b.Orders[id].Basket
	if !b.anyPart(id, func(p part) bool { return !p.agreed() }) {
		return
	}
	var limit int64
	for _, line := range contents.Lines {
		if contents.Partial && (line.Seller == "" || b.part(id, line.Seller).agreed()) {
			limit += line.Cents
		}
	}
	if charged > limit {
		f.add("order %s has a seller that has not agreed: cents charged: got %d, want at most %d", id, charged, limit)
	}
}

// checkStrayParts finds the parts that belong to no seller of any order.
func (b *Books) checkStrayParts(f *faults) {
	stray := maps.Clone(b.parts)
	for id, o := range b.Orders {
		for _, name := range o.Basket.Sellers() {
			delete(stray, seller.Ref{Order: id, Seller: name}.ID())
		}
	}
	for _, id := range slices.Sorted(maps.Keys(stray)) {
		f.add("part %s belongs to no seller of an order", id)
	}
}

// checkLeftOut checks that each seller that a confirmed order lacks was sold out, or was given its time and missed it.
func (b *Books) checkLeftOut(f *faults, id string) {
	o := b.Orders[id]
	for _, name := range o.Basket.Sellers() {
		p := b.part(id, name)
		if o.Status != order.StatusConfirmed || p.stands() || p.soldOut {
			continue
		}
		if !b.hasExpired(p) {
			f.add("order %s: seller %s is left out, but has not missed its deadline", id, name)
		}
	}
}

// hasExpired reports whether a part was withdrawn after its deadline, without an acceptance before it.
func (b *Books) hasExpired(p part) bool {
	return p.Offered && !p.inTime(b.ReviewWithin) && !p.withdrawnAt.Before(p.offeredAt.Add(b.ReviewWithin))
}

// available returns the lines of a partial order that are in stock, without those of a seller that has a sold-out line.
func available(contents order.Basket) []order.Line {
	return slices.DeleteFunc(slices.Clone(contents.Lines), func(l order.Line) bool {
		return l.SKU == basket.SoldOut || l.Seller != "" && basket.HasSoldOut(contents.From(l.Seller))
	})
}

// lacksSellers reports whether an order cannot go on without the sellers whose parts are missing.
func (b *Books) lacksSellers(id string, missing func(part) bool) bool {
	contents := b.Orders[id].Basket
	if !contents.Partial {
		return b.anyPart(id, missing)
	}
	lines := available(contents)
	return len(lines) > 0 && !slices.ContainsFunc(lines, func(l order.Line) bool { return l.Seller == "" || !missing(b.part(id, l.Seller)) })
}

// expectOfSellers corrects the reasons for which an order may be cancelled by what its sellers did. An acceptance after
// the deadline races with the saga until the offer is withdrawn.
func (b *Books) expectOfSellers(id string, reasons []string) []string {
	if b.lacksSellers(id, func(p part) bool { return p.Offered && !p.agreed() }) {
		reasons = nil
	}
	if b.lacksSellers(id, b.hasExpired) {
		reasons = append(reasons, checkout.NotAccepted)
	}
	return reasons
}

// SellerTotals counts the parts of all orders by what their sellers did, and their labels.
type SellerTotals struct {
	Parts                           int64
	Kept, Undone                    int64 // accepted while the offer stood
	Late, Silent, SoldOut, NotAsked int64
	Labels                          int64 // bought and not voided
}

// SellerTotals sums the parts of all orders.
func (b *Books) SellerTotals() (t SellerTotals) {
	for id, o := range b.Orders {
		for _, name := range o.Basket.Sellers() {
			p := b.part(id, name)
			t.Parts++
			t.Labels += p.Labels
			switch {
			case p.soldOut:
				t.SoldOut++
			case p.stands():
				t.Kept++
			case p.agreed():
				t.Undone++
			case p.late:
				t.Late++
			case p.Offered:
				t.Silent++
			default:
				t.NotAsked++
			}
		}
	}
	return t
}
