// Package order is the aggregate for a customer's order. An order is placed once, and then either sent and confirmed,
// or cancelled.
//
//	orders := daybook.Aggregate(app, order.Type)
//	_, err := orders.Handle(ctx, "812", order.Place{Account: "ann", SKU: "kettle", Quantity: 1, Cents: 4500}.Decide)
//
// # Guarantees
//
//   - A sent order cannot be cancelled, and a cancelled order cannot be sent. Only a sent order can be confirmed.
//   - An order has at most one invoice and one confirmation mail.
//
// The aggregate does not check stock or payment. The saga in package checkout confirms an order once both are secured.
package order
