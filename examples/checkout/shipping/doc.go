// Package shipping is the aggregate for an order's parcel, which a carrier accepts or refuses.
//
//	shipments := daybook.Aggregate(app, shipping.Type)
//	_, err := shipments.Handle(ctx, "812", shipping.HandOver{Order: "812", SKU: "kettle", Quantity: 2, Country: "DE"}.Decide)
//
// A parcel is handed over at most once. If no carrier serves the country, the command succeeds with a [Refused] event,
// to which the saga reacts.
package shipping
