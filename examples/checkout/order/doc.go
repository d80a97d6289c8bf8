// Package order is the aggregate for a customer's order. An order is placed once, and then either sent and confirmed,
// or cancelled.
//
//	orders := daybook.Aggregate(app, order.Type)
//	basket := order.Basket{Account: "ann", Lines: []order.Line{{SKU: "kettle", Quantity: 1, Cents: 4500}}}
//	_, err := orders.Handle(ctx, "812", order.Submit{Basket: basket}.Decide)
//
// # Guarantees
//
//   - A sent order cannot be cancelled, and a cancelled order cannot be sent. Only a sent order can be confirmed.
//   - An order cannot be sent after the customer has asked to cancel it.
//   - A basket has 1 to [MaxLines] lines, each with another SKU, and at most [MaxSellers] sellers.
//   - An order has at most one invoice, one confirmation mail and one cancellation request.
//   - An order is never both approved and rejected.
//
// The aggregate does not check stock, review or payment. The saga in package checkout does.
package order
