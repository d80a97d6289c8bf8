package checkout

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
)

// region fulfil

// accepted finds the order and the seller's child in an acceptance.
var accepted = saga.ItemKeyOf(func(e saga.Event[seller.Accepted]) (key, item string) { return e.Payload.Order, e.Payload.Seller })

// fulfil returns the steps of one part. A seller must accept its part within the given time.
func fulfil(within time.Duration) []saga.Step[Part] {
	type answers = []saga.Answer[Part]
	return []saga.Step[Part]{{
		Name: "reserve-own", If: Part.isOwn, Each: Part.skus, Optional: true, Deadline: 5 * time.Minute,
		Do:            saga.SendEach(Part.reserve),
		Undo:          saga.SendEach(Part.release),
		Succeeded:     answers{saga.On(Part.reserved)},
		Refused:       answers{saga.On(Part.soldOut)},
		OnItemRefusal: Part.leaveOut,
	}, {
		Name: "reserve-part", If: Part.needsStock, Each: Part.skus, Deadline: 5 * time.Minute,
		Do:        saga.SendEach(Part.reserve),
		Undo:      saga.SendEach(Part.release),
		Succeeded: answers{saga.On(Part.reserved)},
		Refused:   answers{saga.On(Part.soldOut)},
	}, {
		Name: "offer", If: Part.hasSeller, Do: saga.Send(Part.offer), Undo: saga.Send(Part.withdraw),
	}, {
		Name: "accept", If: Part.hasSeller, Deadline: within,
		Do:        saga.Wait[Part](),
		Undo:      saga.Send(Part.withdraw), // also answers a late acceptance
		Earlier:   saga.IgnoreEarlier,
		Succeeded: answers{saga.OnKey(accepted, Part.accepted)},
	}, {
		Name: "label", If: Part.hasSeller, Do: saga.Send(Part.buyLabel), Undo: saga.Send(Part.voidLabel),
	}}
}

// endregion

// Part is the stored state of one child: the lines of a seller, or the shop's own lines of a partial order.
type Part struct {
	Ref      seller.Ref       // has no seller for the shop's own lines
	Items    map[string]int64 // the quantity of each SKU
	Reserved bool             // the order has reserved all its lines before the child starts
	SoldOut  []string         // SKUs
}

func partsOf(o *Order) *map[string]Part { return &o.Parts }

func (o Order) newParts() map[string]Part {
	parts := map[string]Part{}
	for _, name := range o.Basket.Sellers() {
		parts[name] = o.newPart(name)
	}
	if own := o.newPart(""); o.acceptsPart() && len(own.Items) > 0 {
		parts[order.Shop] = own
	}
	return parts
}

func (o Order) newPart(name string) Part {
	return Part{Ref: seller.Ref{Order: o.ID, Seller: name}, Items: o.Basket.From(name).Quantities(), Reserved: o.wantsAll()}
}

func (o Order) partKeys() []string { return slices.Sorted(maps.Keys(o.Parts)) }

// leaveOutPart records that a child has given up. Its entry stays in Parts, because a late undo needs it.
func (o Order) leaveOutPart(key, _ string) Order {
	o.LeftOut = append(o.LeftOut, key)
	switch {
	case o.acceptsPart() && len(o.LeftOut) < len(o.Parts):
		return o
	case slices.ContainsFunc(o.LeftOut, func(key string) bool { return len(o.Parts[key].SoldOut) == 0 }):
		return o.because(NotAccepted)
	}
	return o.because(OutOfStock)
}

func (o Order) isLeftOut(l order.Line) bool {
	return slices.Contains(o.LeftOut, cmp.Or(l.Seller, order.Shop))
}

// isIncomplete reports whether the customer wants everything, and a seller is left out.
func (o Order) isIncomplete() bool { return o.wantsAll() && len(o.LeftOut) > 0 }

func refuseIncomplete(context.Context, Order, saga.Invocation) (struct{}, error) {
	return struct{}{}, bus.Refuse("incomplete", errors.New("checkout: a seller is left out, and the customer wants everything"))
}

func (p Part) skus() []string   { return slices.Sorted(maps.Keys(p.Items)) }
func (p Part) isOwn() bool      { return p.Ref.Seller == "" }
func (p Part) hasSeller() bool  { return !p.isOwn() }
func (p Part) needsStock() bool { return p.hasSeller() && !p.Reserved }

// These methods return the target aggregate's ID and the command of each step.

func (p Part) reserve(sku string) (string, stock.Reserve) {
	return sku, stock.Reserve{SKU: sku, Order: p.Ref.Order, Quantity: p.Items[sku]}
}

func (p Part) release(sku string) (string, stock.Release) {
	return sku, stock.Release{SKU: sku, Order: p.Ref.Order, Quantity: p.Items[sku]}
}

func (p Part) offer() (string, seller.Offer)         { return p.Ref.ID(), seller.Offer(p.Ref) }
func (p Part) withdraw() (string, seller.Withdraw)   { return p.Ref.ID(), seller.Withdraw(p.Ref) }
func (p Part) buyLabel() (string, seller.BuyLabel)   { return p.Ref.ID(), seller.BuyLabel(p.Ref) }
func (p Part) voidLabel() (string, seller.VoidLabel) { return p.Ref.ID(), seller.VoidLabel(p.Ref) }

// These methods apply the answers to a step.

func (p Part) reserved(saga.Event[stock.Reserved]) Part  { return p }
func (p Part) accepted(saga.Event[seller.Accepted]) Part { return p }
func (p Part) soldOut(e saga.Event[stock.Rejected]) Part { return p.leaveOut(e.Stream.ID, "") }

func (p Part) leaveOut(sku, _ string) Part {
	p.SoldOut = append(p.SoldOut, sku)
	return p
}
