package basket

import (
	"fmt"
	"math/rand/v2"

	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
)

// SoldOut is an item that the warehouse never receives.
const SoldOut = "sold-out"

// items lists the products and their unit prices.
var items = []struct {
	sku   string
	cents int64
}{
	{"kettle", 4500}, {"teapot", 3250}, {"cup", 895}, {"saucer", 495}, {"spoon", 299}, {"strainer", 649},
	{"tray", 1990}, {"towel", 720}, {"jar", 1150}, {"scales", 5999}, {"honey", 785}, {"lamp", 8940},
}

var countries = []string{"DE", "FR", "PL", "DK", "NL", "AT"}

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

// Generate returns n random orders. The same n and seed give the same orders.
//
// Of 100 orders, 5 have a declined card, 3 ask for a sold-out item, 2 have a card that times out, and 1 goes to a
// country without a carrier. Each share is rounded to the nearest whole order.
func Generate(n int, seed uint64) []order.Place {
	rng := rand.New(rand.NewPCG(seed, 0))
	orders := make([]order.Place, n)
	for i := range orders {
		item, quantity := items[rng.IntN(len(items))], 1+rng.Int64N(4)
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

// ID returns the ID of the order with a zero-based index in a run. The first order of run 3 is "3-0001".
func ID(run int64, index int) string { return fmt.Sprintf("%d-%04d", run, index+1) }

// RowError reports an invalid row of an order file.
type RowError struct {
	File string
	Row  int // from 1; a header does not count
	Err  error
}

func (e *RowError) Error() string { return fmt.Sprintf("basket: %s: row %d: %v", e.File, e.Row, e.Err) }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// validate applies the order aggregate's rules, so that an invalid file is rejected before any order is placed.
func validate(p order.Place) error {
	_, err := p.Decide(order.Order{})
	return err
}
