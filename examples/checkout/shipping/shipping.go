package shipping

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
)

// ErrHandedOver refuses a second hand-over of a parcel.
var ErrHandedOver = errors.New("shipping: handed over already")

// NoCarrier is the code of a country that no carrier serves.
const NoCarrier = "AQ"

// Event is a fact about a parcel.
//
//sumtype:decl
type Event interface{ shippingEvent() }

// Dispatched records that the carrier has the parcel.
type Dispatched struct {
	Order   string
	Items   map[string]int64 // the quantity of each SKU
	Country string
}

// Refused records that no carrier accepts the parcel.
type Refused struct{ Order, Reason string }

func (Dispatched) shippingEvent() {}
func (Refused) shippingEvent()    {}

// Events maps the parcel's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[Dispatched]("shipping.dispatched"),
	eventstore.TypeOf[Refused]("shipping.refused"))

// Type defines the parcel aggregate. A parcel has the ID of its order.
var Type = aggregate.Define("shipping", Parcel.Evolve, Events, aggregate.Refuses("handed-over", ErrHandedOver))

// Parcel is the state that commands decide on.
type Parcel struct {
	Refusals   int
	Dispatched *Dispatched // nil before the hand-over
}

// Items returns the quantity of each SKU that the carrier has, or nil before the hand-over.
func (p Parcel) Items() map[string]int64 {
	if p.Dispatched == nil {
		return nil
	}
	return p.Dispatched.Items
}

// Evolve applies one event to the state.
func (p Parcel) Evolve(e Event) Parcel {
	switch e := e.(type) {
	case Dispatched:
		p.Dispatched = &e
	case Refused:
		p.Refusals++
	}
	return p
}

// Dispatch gives a parcel to the carrier.
type Dispatch Dispatched

// DispatchType is the command type, with its name on the bus.
var DispatchType = bus.TypeOf[Dispatch]("shipping.dispatch")

// Decide returns a Dispatched event, or a Refused event if no carrier serves the country.
func (c Dispatch) Decide(p Parcel) ([]Event, error) {
	switch {
	case p.Dispatched != nil:
		return nil, fmt.Errorf("%w: order %s", ErrHandedOver, c.Order)
	case c.Country == NoCarrier:
		return []Event{Refused{Order: c.Order, Reason: "no carrier goes to " + c.Country}}, nil
	}
	return []Event{Dispatched(c)}, nil
}
