package basket

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"unicode"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
)

// The simulated sellers that do not accept in time. Any other seller accepts at once.
const (
	SilentSeller = "silent" // never answers
	LateSeller   = "late"   // accepts after the offer was withdrawn
)

// The lines of a seller that accepts, one that has only part of them in stock, a silent one and a late one.
var (
	acceptedLines = []order.Line{{SKU: "vase", Quantity: 2, Cents: 3800, Seller: "acme"}}
	soldOutLines  = []order.Line{{SKU: "candle", Quantity: 3, Cents: 1050, Seller: "dunn"}, {SKU: SoldOut, Quantity: 1, Cents: 1500, Seller: "dunn"}}
	silentLines   = []order.Line{{SKU: "clock", Quantity: 1, Cents: 2740, Seller: SilentSeller}}
	lateLines     = []order.Line{{SKU: "rug", Quantity: 1, Cents: 6100, Seller: LateSeller}}
)

// sellerShares continues [shares].
var sellerShares = []share{
	{3, partialWith(acceptedLines, soldOutLines, silentLines)},
	{3, partialWith(lateLines)},
	{2, with(acceptedLines, silentLines)},
	{2, with(lateLines)},
	{2, func(o *Order) {
		with(acceptedLines, lateLines)(o)
		o.Cancel = InReview // the sellers are asked at the same milestone
	}},
	{2, func(o *Order) {
		partialWith(acceptedLines, soldOutLines, lateLines)(o)
		o.Basket.Card = provider.CardDeclined
	}},
	{2, func(o *Order) {
		o.Basket.Lines = nil
		partialWith(soldOutLines, silentLines)(o)
	}},
	{2, func(o *Order) {
		partialWith(acceptedLines, lateLines)(o)
		o.Cancel = InGrace
	}},
}

// with adds the lines of sellers to an order, within maxLines.
func with(parts ...[]order.Line) func(*Order) {
	added := slices.Concat(parts...)
	return func(o *Order) {
		o.Basket.Lines = slices.Concat(o.Basket.Lines[:min(len(o.Basket.Lines), maxLines-len(added))], added)
	}
}

func partialWith(parts ...[]order.Line) func(*Order) {
	return func(o *Order) {
		with(parts...)(o)
		o.Basket.Partial = true
	}
}

// GenerateWithSellers is like [GenerateOrders], but splits the baskets among sellers. Of 100 orders, 18 more have a
// seller that is sold out, silent or late. One in four of all orders also has lines of sellers that accept.
func GenerateWithSellers(n int, seed uint64) []Order {
	orders := generate(n, seed, slices.Concat(shares, sellerShares))
	rng := rand.New(rand.NewPCG(seed, 1))
	sellers := []string{"", "acme", "birch", "cobalt"}
	for _, o := range orders {
		if rng.IntN(4) != 0 {
			continue
		}
		for i, line := range o.Basket.Lines {
			if line.Seller == "" && line.SKU != SoldOut {
				o.Basket.Lines[i].Seller = sellers[rng.IntN(len(sellers))]
			}
		}
	}
	return orders
}

// sellerColumn is the optional column that names a line's seller.
const sellerColumn = "seller"

// sellerOf returns the seller of a record, or "" for a line of the shop's own.
func sellerOf(r record) (string, error) {
	name := normalize(r.Get(sellerColumn), SilentSeller, LateSeller, order.Shop)
	switch {
	case name == order.Shop || notALabel.MatchString(name):
		return "", r.Invalid(sellerColumn, "the value names no seller", "write the seller's name, or leave the field empty for the shop's own lines")
	case len(name) > order.MaxSeller || strings.ContainsFunc(name, unicode.IsControl):
		return "", r.Invalid(sellerColumn, "the name is too long or has a control character", fmt.Sprintf("use one line of at most %d bytes", order.MaxSeller))
	}
	return name, nil
}
