// Package payment is the aggregate for the shop's record of an order's payment. The money itself is at the payment
// provider. The handlers in package shop call the provider, and record its responses and webhooks in this aggregate.
//
//	payments := daybook.Aggregate(app, payment.Type)
//	_, err := payments.Handle(ctx, "812", payment.Settle{Order: "812", Charge: id, Receipt: "r1", Cents: 9000}.Decide)
//
// A charge has the ID of the command that requested it. An order may have several charges, because the saga starts a
// new one after a failure or a timeout.
//
// Each charge is recorded as taken at most once and as refunded at most once, even if the provider's messages are
// duplicated or reordered.
package payment
