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
var Events = eventstore.NewCatalog(eventstore.TypeOf[Taken]("payment.taken"))

// Type defines the payment aggregate. A payment has the ID of its order.
var Type = aggregate.Define("payment", Payment.Evolve, Events, aggregate.Refuses("amount", ErrAmount))

// Payment is the state that commands decide on.
type Payment struct {
	// Taken holds the cents of each charge, by its idempotency key.
	Taken map[string]int64
}

// Evolve applies one event to the state.
func (p Payment) Evolve(e Event) Payment {
	switch e := e.(type) {
	case Taken:
		if p.Taken == nil {
			p.Taken = make(map[string]int64)
		}
		p.Taken[e.Charge] = e.Cents
	}
	return p
}

// Settle records that the provider took the money.
type Settle Taken

// Decide returns a Taken event, unless the charge already has one. It fails with [ErrAmount] if the amounts differ.
func (c Settle) Decide(p Payment) ([]Event, error) {
	switch recorded := p.Taken[c.Charge]; recorded {
	case 0:
		return []Event{Taken(c)}, nil
	case c.Cents:
		return nil, nil
	default:
		return nil, fmt.Errorf("%w: recorded %d cents, got %d", ErrAmount, recorded, c.Cents)
	}
}
