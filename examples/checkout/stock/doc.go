// Package stock is the aggregate for one item in the warehouse: its available quantity and its reservations.
//
//	items := daybook.Aggregate(app, stock.Type, app.Snapshots(snapshot.Every(100)))
//	_, err := items.Handle(ctx, "kettle", stock.Reserve{SKU: "kettle", Order: "812", Quantity: 2}.Decide)
//
// An item's stream grows with every order for it, so use snapshots.
//
// # Guarantees
//
//   - The received quantity always equals the sum of the available, reserved and shipped quantities.
//   - Only available units are reserved. If there are too few, the command succeeds with a [Rejected] event, to which
//     the saga reacts.
package stock
