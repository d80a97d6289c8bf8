// Package payment is the aggregate that records the payment provider's webhooks, so that sagas can wait for them. The
// money itself is at the provider.
//
//	payments := daybook.Aggregate(app, payment.Type)
//	_, err := payments.Handle(ctx, "812", payment.Settle{Order: "812", Charge: key, Receipt: "r1", Cents: 9000}.Decide)
//
// A charge is identified by its idempotency key. It is recorded as [Taken] at most once, even if its webhook is
// duplicated.
package payment
