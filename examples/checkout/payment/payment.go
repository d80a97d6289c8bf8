package payment

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// ErrAmount refuses a second webhook for a charge if its amount differs from the first.
var ErrAmount = errors.New("payment: amount differs from the recorded amount")

// Event is a fact about a payment.
//
//sumtype:decl
type Event interface{ paymentEvent() }

// Taken records that the provider took the money.
type Taken struct {
	Order, Charge, Receipt string
	Cents                  int64
}

func (Taken) paymentEvent() {}

// Events maps the payment's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Requested]("payment.requested"),
	eventstore.TypeOf[Taken]("payment.taken"),
	eventstore.TypeOf[Declined]("payment.declined"),
	eventstore.TypeOf[Postponed]("payment.postponed"),
	eventstore.TypeOf[Refunded]("payment.refunded"))

// Type defines the payment aggregate. A payment has the ID of its order.
var Type = aggregate.Define("payment", Payment.Evolve, Events,
	aggregate.Refuses("amount", ErrAmount),
	aggregate.Refuses("void", ErrVoid))

// Payment is the state that commands decide on.
type Payment struct {
	// Charges is keyed by the idempotency key of the charge.
	Charges map[string]Charge
}

// Charge is one attempt to take the money.
type Charge struct {
	Taken    int64 // in cents
	Refunded int64 // in cents; only version 1 of the saga records refunds
}

// Evolve applies one event to the state.
func (p Payment) Evolve(e Event) Payment {
	switch e := e.(type) {
	case Requested, Declined, Postponed: // no money moves
	case Taken:
		p = p.updateCharge(e.Charge, func(c *Charge) { c.Taken = e.Cents })
	case Refunded:
		p = p.updateCharge(e.Charge, func(c *Charge) { c.Refunded = e.Cents })
	}
	return p
}

func (p Payment) updateCharge(id string, change func(*Charge)) Payment {
	if p.Charges == nil {
		p.Charges = make(map[string]Charge)
	}
	c := p.Charges[id]
	change(&c)
	p.Charges[id] = c
	return p
}

// Settle records that the provider took the money.
type Settle Taken

// Decide returns a Taken event, unless the charge already has one. It fails with [ErrAmount] if the amounts differ.
func (c Settle) Decide(p Payment) ([]Event, error) {
	return recordOnce(p.Charges[c.Charge].Taken, c.Cents, Taken(c))
}

// recordOnce returns e if no amount is recorded yet, and no event if the recorded amount equals cents.
func recordOnce(recorded, cents int64, e Event) ([]Event, error) {
	switch recorded {
	case 0:
		return []Event{e}, nil
	case cents:
		return nil, nil
	}
	return nil, fmt.Errorf("%w: recorded %d cents, got %d", ErrAmount, recorded, cents)
}
