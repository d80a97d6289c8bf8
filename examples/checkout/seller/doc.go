// Package seller is the aggregate for the part of an order that one seller supplies. The shop offers the part, the seller
// accepts it, and the shop buys its label.
//
//	parts := daybook.Aggregate(app, seller.Type)
//	ref := seller.Ref{Order: "812", Seller: "acme"}
//	_, err := parts.Handle(ctx, ref.ID(), seller.Accept(ref).Decide)
//
// A seller accepts a part at most once, and only after the offer. An acceptance is recorded even if the offer was
// withdrawn, because the seller then expects the order. The saga answers it with another [Withdraw].
package seller
