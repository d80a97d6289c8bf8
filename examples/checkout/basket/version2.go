package basket

// This file provides orders of one line, which versions 1 and 2 of the checkout saga were limited to.

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"

	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
)

// oneLineItems is the number of products that Generate chooses from.
const oneLineItems = 12

// failureShares lists the percentage of orders that fail in each way, and the change that causes the failure.
var failureShares = []struct {
	percent int
	inject  func(*order.Place)
}{
	{5, func(p *order.Place) { p.Card = provider.CardDeclined }},
	{3, func(p *order.Place) { p.SKU = SoldOut }},
	{2, func(p *order.Place) { p.Card = provider.CardSilent }},
	{1, func(p *order.Place) { p.Country = shipping.NoCarrier }},
}

// Generate returns n random orders of one line. The same n and seed give the same orders. New code uses
// [GenerateOrders].
//
// Of 100 orders, 5 have a declined card, 3 ask for a sold-out item, 2 have a card that times out, and 1 goes to a
// country without a carrier. Each share is rounded to the nearest whole order.
func Generate(n int, seed uint64) []order.Place {
	rng := rand.New(rand.NewPCG(seed, 0))
	orders := make([]order.Place, n)
	for i := range orders {
		item, quantity := items[rng.IntN(oneLineItems)], 1+rng.Int64N(4)
		orders[i] = order.Place{
			Account: fmt.Sprintf("customer-%02d", rng.IntN(50)), SKU: item.sku, Quantity: quantity, Cents: quantity * item.cents,
			Card: "visa", Country: countries[rng.IntN(len(countries))],
		}
	}
	indexes := rng.Perm(n)
	for _, share := range failureShares {
		count := (n*share.percent + 50) / 100
		for _, i := range indexes[:count] {
			share.inject(&orders[i])
		}
		indexes = indexes[count:]
	}
	return orders
}

// Expect returns the reason for which an order will be cancelled, or "" if it will be confirmed. The outcome depends
// only on the order's contents, not on timing or crashes.
func Expect(p order.Placed) (reason string) {
	byCard := map[string]string{provider.CardDeclined: checkout.Declined, provider.CardSilent: checkout.NoAnswer}
	switch {
	case p.SKU == SoldOut:
		return checkout.OutOfStock
	case byCard[p.Card] == "" && p.Country == shipping.NoCarrier:
		return checkout.NoCarrier
	}
	return byCard[p.Card]
}

// Needs returns the quantity of each SKU that the orders need, except [SoldOut].
func Needs(orders []order.Place) map[string]int64 {
	needs := make(map[string]int64)
	for _, p := range orders {
		if p.SKU != SoldOut {
			needs[p.SKU] += p.Quantity
		}
	}
	return needs
}

// Read is like [ReadOrders], but takes each row as an order of one line, without a seller.
func Read(path string) ([]order.Place, error) {
	var orders []order.Place
	f := &orderFile{name: filepath.Base(path), add: func(r row) error {
		if r.continues {
			return errors.New("the order has several lines: read the file with ReadOrders")
		}
		orders = append(orders, r.Place)
		_, err := r.Decide(order.Order{})
		return err
	}}
	if err := f.read(path); err != nil {
		return nil, err
	}
	return orders, nil
}
