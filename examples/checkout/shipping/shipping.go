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

// HandedOver records that the carrier has the parcel.
type HandedOver struct {
	Order, SKU string
	Quantity   int64
	Country    string
}

// Refused records that no carrier accepts the parcel.
type Refused struct{ Order, Reason string }

func (HandedOver) shippingEvent() {}
func (Refused) shippingEvent()    {}

// Events maps the parcel's event types to their stored names.
var Events = eventstore.NewCatalog(
	eventstore.TypeOf[HandedOver]("shipping.handed-over"),
	eventstore.TypeOf[Refused]("shipping.refused"))

// Type defines the parcel aggregate. A parcel has the ID of its order.
var Type = aggregate.Define("shipping", Parcel.Evolve, Events, aggregate.Refuses("handed-over", ErrHandedOver))

// Parcel is the state that commands decide on.
type Parcel struct {
	HandedOver *HandedOver // nil before the hand-over
	Refusals   int
}

// Evolve applies one event to the state.
func (p Parcel) Evolve(e Event) Parcel {
	switch e := e.(type) {
	case HandedOver:
		p.HandedOver = &e
	case Refused:
		p.Refusals++
	}
	return p
}

// HandOver gives a parcel to the carrier.
type HandOver HandedOver

// HandOverType is the command type, with its name on the bus.
var HandOverType = bus.TypeOf[HandOver]("shipping.hand-over")

// Decide returns a HandedOver event, or a Refused event if no carrier serves the country.
func (c HandOver) Decide(p Parcel) ([]Event, error) {
	switch {
	case p.HandedOver != nil:
		return nil, fmt.Errorf("%w: order %s", ErrHandedOver, c.Order)
	case c.Country == NoCarrier:
		return []Event{Refused{Order: c.Order, Reason: "no carrier goes to " + c.Country}}, nil
	}
	return []Event{HandedOver(c)}, nil
}
