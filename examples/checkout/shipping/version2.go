package shipping

// This file holds the parcel of one SKU, which versions 1 and 2 of the checkout saga send.

import "github.com/daybook-go/daybook/aggregate/bus"

// HandedOver records that the carrier has the parcel.
type HandedOver struct {
	Order, SKU string
	Quantity   int64
	Country    string
}

func (HandedOver) shippingEvent() {}

// HandOver gives a parcel of one SKU to the carrier. New code uses [Dispatch].
type HandOver HandedOver

// HandOverType is the command type, with its name on the bus.
var HandOverType = bus.TypeOf[HandOver]("shipping.hand-over")

// Decide returns a HandedOver event, or a Refused event if no carrier serves the country.
func (c HandOver) Decide(p Parcel) ([]Event, error) {
	return p.handOver(c.Order, c.Country, HandedOver(c))
}
