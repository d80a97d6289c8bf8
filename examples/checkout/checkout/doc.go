// Package checkout defines the saga of an order. The saga reserves each line of the basket, waits for each seller's
// acceptance and for the review of a large order, takes the payment, pauses for a grace period, hands the parcel to the
// carrier and notifies the customer.
//
// If a step before the notification fails, or the customer cancels, it compensates the earlier steps.
//
// The package also defines [TakeOut], a stateless reactor. Both can be tested without a database or a provider. An App
// runs them:
//
//	app.Sagas(checkout.Sagas(client)...)
//
// # Guarantees
//
//   - An order is confirmed only when it is paid and handed over, and cancelled only when it holds no stock and no
//     money. If the saga can reach neither outcome, it is reported as stuck at the failing step.
//   - A card is charged only when every line is reserved, and a large order is approved. A customer who accepts a
//     partial order gets the lines that are in stock, and pays only for those.
//   - A seller that has a sold-out line or does not accept in time is left out of a partial order, and cancels any other.
//     Such a seller is not charged, holds no stock or label, and is told if it was asked or accepts late.
//   - A payment outlasts an outage of the provider until the step's deadline. A charge whose outcome is unknown is
//     refunded.
//   - The hand-over is the pivot: after it, steps are retried and never compensated.
//   - If the customer asks to cancel, the order is cancelled, or the customer is told once that it is too late.
//
// The names of the saga and its steps are stored with each instance. Raise the version when you change the steps.
package checkout
