// Package shipping is the aggregate for an order's parcel, which a carrier accepts or refuses.
//
//	shipments := daybook.Aggregate(app, shipping.Type)
//	parcel := shipping.Dispatch{Order: "812", Items: map[string]int64{"kettle": 2}, Country: "DE"}
//	_, err := shipments.Handle(ctx, "812", parcel.Decide)
//
// A parcel is handed over at most once. If no carrier serves the country, the command succeeds with a [Refused] event,
// to which the saga reacts.
package shipping
