package seller

import (
	"errors"
	"net/url"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// ErrNotOffered refuses the acceptance of a part that the shop has not offered.
var ErrNotOffered = errors.New("seller: not offered")

// Ref names one seller's part of an order.
type Ref struct{ Order, Seller string }

// ID returns the ID of the part's aggregate.
func (r Ref) ID() string { return r.Order + ":" + url.QueryEscape(r.Seller) }

// Event is a fact about a part.
//
//sumtype:decl
type Event interface{ sellerEvent() }

// Offered records that the seller was asked to supply its lines of the order.
type Offered Ref

// Accepted records that the seller has agreed.
type Accepted Ref

// Withdrawn records that the seller was told that the order is withdrawn.
type Withdrawn Ref

// LabelBought records that the shop has paid for the part's label.
type LabelBought Ref

// LabelVoided records that the label is no longer valid.
type LabelVoided Ref

func (Offered) sellerEvent()     {}
func (Accepted) sellerEvent()    {}
func (Withdrawn) sellerEvent()   {}
func (LabelBought) sellerEvent() {}
func (LabelVoided) sellerEvent() {}

// Events maps the part's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Offered]("seller.offered"),
	eventstore.TypeOf[Accepted]("seller.accepted"),
	eventstore.TypeOf[Withdrawn]("seller.withdrawn"),
	eventstore.TypeOf[LabelBought]("seller.label-bought"),
	eventstore.TypeOf[LabelVoided]("seller.label-voided"))

// Type defines the part aggregate. A part's ID is [Ref.ID].
var Type = aggregate.Define("seller", Part.Evolve, Events, aggregate.Refuses("not-offered", ErrNotOffered))

// Part is the state that commands decide on.
type Part struct {
	Offered, Accepted bool
	Open              bool  // no withdrawal has followed the offer or the acceptance
	Labels            int64 // bought and not voided
}

// Evolve applies one event to the state.
func (p Part) Evolve(e Event) Part {
	switch e.(type) {
	case Offered:
		p.Offered, p.Open = true, true
	case Accepted:
		p.Accepted, p.Open = true, true
	case Withdrawn:
		p.Open = false
	case LabelBought:
		p.Labels++
	case LabelVoided:
		p.Labels--
	}
	return p
}

// Offer asks the seller to supply its lines of the order.
type Offer Ref

// Accept records the seller's agreement.
type Accept Ref

// Withdraw tells the seller that the order is withdrawn.
type Withdraw Ref

// BuyLabel buys the part's label.
type BuyLabel Ref

// VoidLabel voids the part's label.
type VoidLabel Ref

// The command types, with their names on the bus.
var (
	OfferType     = bus.TypeOf[Offer]("seller.offer")
	WithdrawType  = bus.TypeOf[Withdraw]("seller.withdraw")
	BuyLabelType  = bus.TypeOf[BuyLabel]("seller.buy-label")
	VoidLabelType = bus.TypeOf[VoidLabel]("seller.void-label")
)

// Decide records the offer. Repeating the command succeeds without an event.
func (c Offer) Decide(p Part) ([]Event, error) {
	if p.Offered {
		return nil, nil
	}
	return []Event{Offered(c)}, nil
}

// Decide records the acceptance, also a late one. Repeating the command succeeds without an event.
func (c Accept) Decide(p Part) ([]Event, error) {
	switch {
	case !p.Offered:
		return nil, ErrNotOffered
	case p.Accepted:
		return nil, nil
	}
	return []Event{Accepted(c)}, nil
}

// Decide records the withdrawal. If the part is not open, it succeeds without an event.
func (c Withdraw) Decide(p Part) ([]Event, error) {
	if !p.Open {
		return nil, nil
	}
	return []Event{Withdrawn(c)}, nil
}

// Decide records the label. It records a second one too, so that the audit would find it.
func (c BuyLabel) Decide(Part) ([]Event, error) { return []Event{LabelBought(c)}, nil }

// Decide voids the label. A saga sends the command once for each label, so it needs no check.
func (c VoidLabel) Decide(Part) ([]Event, error) { return []Event{LabelVoided(c)}, nil }
