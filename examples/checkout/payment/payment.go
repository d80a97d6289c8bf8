package payment

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// The errors with which a payment refuses a command.
var (
	ErrAmount = errors.New("payment: amount differs from the recorded amount")
	ErrVoid   = errors.New("payment: refunded before it was taken")
)

// Event is a fact about a payment.
//
//sumtype:decl
type Event interface{ paymentEvent() }

// Requested records that the provider accepted a charge. A webhook reports when the money is taken.
type Requested struct {
	Charge string
	Cents  int64
}

// Taken records that the provider took the money.
type Taken struct {
	Order, Charge, Receipt string
	Cents                  int64
}

// Declined records that the provider declined the card.
type Declined struct{ Charge, Reason string }

// Postponed records that the provider was busy and did not attempt the charge. A new charge may succeed.
type Postponed struct{ Charge, Reason string }

// Refunded records that the provider refunded a charge.
type Refunded struct {
	Charge string
	Cents  int64
}

func (Requested) paymentEvent() {}
func (Taken) paymentEvent()     {}
func (Declined) paymentEvent()  {}
func (Postponed) paymentEvent() {}
func (Refunded) paymentEvent()  {}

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
	// Charges is keyed by the ID of the command that requested the charge.
	Charges map[string]Charge
}

// Charge is one attempt to take the money.
type Charge struct {
	Taken, Refunded int64 // in cents; either may be recorded first
}

// Held returns the amount that was taken and not refunded.
func (p Payment) Held() (cents int64) {
	for _, c := range p.Charges {
		cents += c.Taken - c.Refunded
	}
	return cents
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

// Take asks the provider to charge a card.
type Take struct {
	Order, Account, Card string
	Cents                int64
}

// Refund compensates a Take. It succeeds whether or not that command took any money.
type Refund struct{ Order string }

// The command types, with their names on the bus. Their handlers call the provider.
var (
	TakeType   = bus.TypeOf[Take]("payment.take")
	RefundType = bus.TypeOf[Refund]("payment.refund")
)

// Request records that the provider accepted a charge.
type Request Requested

// Decline records that the provider declined a charge.
type Decline Declined

// Postpone records that the provider did not attempt a charge.
type Postpone Postponed

// Settle records that the provider took the money.
type Settle Taken

// GiveBack records a refund. Zero cents means that there was nothing to refund.
type GiveBack Refunded

// Abandon refuses a Take whose refund reached the provider first.
type Abandon struct{}

// Decide returns a Requested event.
func (c Request) Decide(Payment) ([]Event, error) { return []Event{Requested(c)}, nil }

// Decide returns a Declined event.
func (c Decline) Decide(Payment) ([]Event, error) { return []Event{Declined(c)}, nil }

// Decide returns a Postponed event.
func (c Postpone) Decide(Payment) ([]Event, error) { return []Event{Postponed(c)}, nil }

// Decide returns a Taken event, unless the charge already has one. It fails with [ErrAmount] if the amounts differ.
func (c Settle) Decide(p Payment) ([]Event, error) {
	return recordOnce(p.Charges[c.Charge].Taken, c.Cents, Taken(c))
}

// Decide returns a Refunded event, unless the amount is zero or the charge already has one. It fails with [ErrAmount]
// if the amounts differ.
func (c GiveBack) Decide(p Payment) ([]Event, error) {
	if c.Cents == 0 {
		return nil, nil
	}
	return recordOnce(p.Charges[c.Charge].Refunded, c.Cents, Refunded(c))
}

// Decide always returns [ErrVoid].
func (Abandon) Decide(Payment) ([]Event, error) { return nil, ErrVoid }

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
