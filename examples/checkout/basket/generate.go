package basket

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
)

// Order is a basket, and what the simulated people do with it.
type Order struct {
	Basket order.Basket
	Review Review // applies if the basket needs a review
	Cancel Moment
}

// Review says what the reviewers do with an order.
type Review int

// The behaviours of reviewers.
const (
	ApproveEarly Review = iota // together with the order, before the saga waits
	Approve                    // while the saga waits
	ApproveTwice
	ApproveLate // after the deadline
	Reject
	Ignore
)

// Moment says when a customer tries to cancel. Each moment has a random delay, so the saga may be further by then.
type Moment int

// The moments of a cancellation.
const (
	Never       Moment = iota
	BeforeStart        // together with the order
	InReservation
	InReview
	InPayment
	InGrace
	InHandOver
	AfterHandOver
	AfterEnd
	AnyTime
)

// maxLines is the size of the largest generated basket.
const maxLines = 20

// share is the percentage of orders of one kind, and the change that makes an order one of them.
type share struct {
	percent int
	change  func(*Order)
}

var shares = []share{
	{4, func(o *Order) { o.Basket.Card = provider.CardDeclined }},
	{4, func(o *Order) { o.Basket.Lines[len(o.Basket.Lines)/2].SKU = SoldOut }},
	{2, func(o *Order) { o.Basket.Card = provider.CardSilent }},
	{2, func(o *Order) { o.Basket.Country = shipping.NoCarrier }},
	{2, reviewed(ApproveEarly)},
	{2, reviewed(Approve)},
	{2, reviewed(ApproveTwice)},
	{2, reviewed(ApproveLate)},
	{2, reviewed(Reject)},
	{2, reviewed(Ignore)},
	{2, cancelled(BeforeStart)},
	{3, cancelled(InReservation)},
	{2, func(o *Order) {
		reviewed(Ignore)(o)
		o.Cancel = InReview
	}},
	{3, cancelled(InPayment)},
	{2, cancelled(InGrace)},
	{3, cancelled(InHandOver)},
	{2, cancelled(AfterHandOver)},
	{2, cancelled(AfterEnd)},
	{6, partlySoldOut},
	{2, func(o *Order) {
		partlySoldOut(o)
		o.Cancel = InGrace
	}},
	{2, func(o *Order) {
		partlySoldOut(o)
		o.Basket.Lines = o.Basket.Lines[:1]
	}},
	{2, func(o *Order) { o.Basket.Partial = true }},
}

// partlySoldOut puts a sold-out line first, and lets the customer accept the rest.
func partlySoldOut(o *Order) {
	rest := o.Basket.Lines[:min(len(o.Basket.Lines), maxLines-1)]
	o.Basket.Lines = append([]order.Line{{SKU: SoldOut, Quantity: 1, Cents: 1500}}, rest...)
	o.Basket.Partial = true
}

// anyTimeOneIn is the chance that the customer of any other order, also a failing one, cancels at a random time.
const anyTimeOneIn = 15

func reviewed(r Review) func(*Order) {
	return func(o *Order) {
		o.Basket.Lines[0] = order.Line{SKU: "samovar", Quantity: 1, Cents: order.ReviewFrom}
		o.Review = r
	}
}

func cancelled(m Moment) func(*Order) { return func(o *Order) { o.Cancel = m } }

// GenerateOrders returns n random orders of 1 to 20 lines. The same n and seed give the same orders.
//
// Of 100 orders, 12 fail by their contents, 12 get one of the kinds of [Review], and 19 are cancelled at a chosen
// [Moment]. Another 12 accept a partial order. Each share is rounded to the nearest whole order.
// A few more are cancelled at [AnyTime].
func GenerateOrders(n int, seed uint64) []Order { return generate(n, seed, shares) }

func generate(n int, seed uint64, shares []share) []Order {
	rng := rand.New(rand.NewPCG(seed, 0))
	orders := make([]Order, n)
	for i := range orders {
		orders[i].Basket = randomBasket(rng)
	}
	indexes := rng.Perm(n)
	for _, share := range shares {
		count := min((n*share.percent+50)/100, len(indexes))
		for nth, i := range indexes[:count] {
			share.change(&orders[i])
			if nth > 0 { // a small run still has one undisturbed order of each kind
				mayCancel(&orders[i], rng)
			}
		}
		indexes = indexes[count:]
	}
	for _, i := range indexes {
		mayCancel(&orders[i], rng)
	}
	return orders
}

func mayCancel(o *Order, rng *rand.Rand) {
	if o.Cancel == Never && rng.IntN(anyTimeOneIn) == 0 {
		o.Cancel = AnyTime
	}
}

// randomBasket returns a basket of up to three lines, or in one case of four, of up to maxLines.
func randomBasket(rng *rand.Rand) order.Basket {
	b := order.Basket{Account: fmt.Sprintf("customer-%02d", rng.IntN(50)), Card: "visa", Country: countries[rng.IntN(len(countries))]}
	longest := 3
	if rng.IntN(4) == 0 {
		longest = maxLines
	}
	for _, i := range rng.Perm(len(items))[:1+rng.IntN(longest)] {
		quantity := 1 + rng.Int64N(4)
		b.Lines = append(b.Lines, order.Line{SKU: items[i].sku, Quantity: quantity, Cents: quantity * items[i].cents})
	}
	return b
}

// Stock returns the quantity of each SKU that the orders need, except [SoldOut].
func Stock(orders []Order) map[string]int64 {
	needs := make(map[string]int64)
	for _, o := range orders {
		for _, line := range o.Basket.Lines {
			needs[line.SKU] += line.Quantity
		}
	}
	delete(needs, SoldOut)
	return needs
}

// HasSoldOut reports whether a line of the basket asks for [SoldOut].
func HasSoldOut(b order.Basket) bool {
	return slices.ContainsFunc(b.Lines, func(l order.Line) bool { return l.SKU == SoldOut })
}
