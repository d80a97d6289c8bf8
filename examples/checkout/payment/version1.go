package payment

// This file holds the events and commands of version 1 of the checkout saga, which recorded every response of the
// provider.

import (
	"errors"

	"github.com/daybook-go/daybook/aggregate/bus"
)

// ErrVoid refuses a charge whose refund reached the provider first.
var ErrVoid = errors.New("payment: refunded before it was taken")

// Requested records that the provider accepted a charge. A webhook reports when the money is taken.
type Requested struct {
	Charge string
	Cents  int64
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
func (Declined) paymentEvent()  {}
func (Postponed) paymentEvent() {}
func (Refunded) paymentEvent()  {}

// Held returns the amount that was taken and not refunded.
//
// Deprecated: The current saga records no refunds here. Use the provider's bookings.
func (p Payment) Held() (cents int64) {
	for _, c := range p.Charges {
		cents += c.Taken - c.Refunded
	}
	return cents
}

// Take asks the provider to charge a card.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Take struct {
	Order, Account, Card string
	Cents                int64
}

// Refund compensates a Take. It succeeds whether or not that command took any money.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Refund struct{ Order string }

// The command types, with their names on the bus. Their handlers call the provider.
//
// Deprecated: Only version 1 of the checkout saga uses them. Call the provider with saga.Call.
var (
	TakeType   = bus.TypeOf[Take]("payment.take")
	RefundType = bus.TypeOf[Refund]("payment.refund")
)

// Request records that the provider accepted a charge.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Request Requested

// Decline records that the provider declined a charge.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Decline Declined

// Postpone records that the provider did not attempt a charge.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Postpone Postponed

// GiveBack records a refund. Zero cents means that there was nothing to refund.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type GiveBack Refunded

// Abandon refuses a Take whose refund reached the provider first.
//
// Deprecated: Only version 1 of the checkout saga uses it. Call the provider with saga.Call.
type Abandon struct{}

// Decide returns a Requested event.
func (c Request) Decide(Payment) ([]Event, error) { return []Event{Requested(c)}, nil }

// Decide returns a Declined event.
func (c Decline) Decide(Payment) ([]Event, error) { return []Event{Declined(c)}, nil }

// Decide returns a Postponed event.
func (c Postpone) Decide(Payment) ([]Event, error) { return []Event{Postponed(c)}, nil }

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
