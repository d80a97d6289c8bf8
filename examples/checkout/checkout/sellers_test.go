package checkout_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var (
	acme  = seller.Ref{Order: id, Seller: "acme"}
	birch = seller.Ref{Order: id, Seller: "birch"}

	cup  = order.Line{SKU: "cup", Quantity: 2, Cents: 1790}
	jar  = order.Line{SKU: "jar", Quantity: 1, Cents: 1150}
	vase = order.Line{SKU: "vase", Quantity: 1, Cents: 1900, Seller: "acme"}
	rug  = order.Line{SKU: "rug", Quantity: 1, Cents: 6100, Seller: "birch"}
	lamp = order.Line{SKU: "lamp", Quantity: 1, Cents: 8940, Seller: "cobalt"}
	bulb = order.Line{SKU: "bulb", Quantity: 1, Cents: 300, Seller: "cobalt"}

	soldOut = stock.Rejected{Order: id}
)

func submit(t *testing.T, b order.Basket) *sagatest.Scenario {
	t.Helper()
	b.Account, b.Card, b.Country = "ann", "visa", "DE"
	return sagatest.For(t, saga.Define(checkout.Marketplace(nil, reviewWithin))).In("order-" + id).Given(order.Submitted{Basket: b})
}

func partialOrder(t *testing.T, lines ...order.Line) *sagatest.Scenario {
	return submit(t, order.Basket{Lines: lines, Partial: true})
}

// offer reserves the only line of a seller in a partial order, and offers it.
func offer(s *sagatest.Scenario, l order.Line) {
	s.WhenCausedBy("reserve-part:"+l.Seller+":"+l.SKU, reserved).ThenSends(seller.Offer{Order: id, Seller: l.Seller}).
		WhenReply("offer:"+l.Seller, saga.ReplyDone).ThenNothing()
}

// accept lets a seller accept its offer, and buys its label.
func accept(s *sagatest.Scenario, r seller.Ref) *sagatest.Scenario {
	return s.WhenKeyed(seller.Accepted(r)).ThenSendsTo(r.ID(), seller.BuyLabel(r)).WhenReply("label:"+r.Seller, saga.ReplyDone)
}

// acmeIsReady returns a partial order in which acme has its label, and birch has not answered.
func acmeIsReady(t *testing.T) *sagatest.Scenario {
	s := partialOrder(t, vase, rug)
	offer(s, vase)
	offer(s, rug)
	return accept(s, acme).ThenNothing()
}

func parcelOf(lines ...order.Line) shipping.Dispatch {
	return shipping.Dispatch{Order: id, Items: order.Basket{Lines: lines}.Quantities(), Country: "DE"}
}

func release(l order.Line) stock.Release {
	return stock.Release{SKU: l.SKU, Order: id, Quantity: l.Quantity}
}

func TestSoldOutAndSilentSellersAreLeftOut(t *testing.T) {
	t.Parallel()
	s := partialOrder(t, vase, rug, lamp, bulb)
	offer(s, vase)
	offer(s, rug)
	accept(s, acme).ThenNothing().
		In("stock-lamp").WhenCausedBy("reserve-part:cobalt:lamp", soldOut).ThenNothing().
		WhenCausedBy("reserve-part:cobalt:bulb", reserved).ThenSends(release(bulb)).
		WhenReply("reserve-part:cobalt:bulb", saga.ReplyDone).ThenNothing().
		After(reviewWithin).ThenSends(seller.Withdraw(birch), sagatest.Call("pay")).
		WhenReply("offer:birch", saga.ReplyDone).ThenSends(release(rug)).
		ThenLeftOut("seller:birch", "seller:cobalt").
		WhenKeyed(taken).ThenSends(parcelOf(vase))
}

func TestLateAcceptanceIsWithdrawn(t *testing.T) {
	t.Parallel()
	acmeIsReady(t).
		After(reviewWithin).ThenSends(seller.Withdraw(birch), sagatest.Call("pay")).
		WhenReply("offer:birch", saga.ReplyDone).ThenSends(release(rug)).
		WhenReply("reserve-part:birch:rug", saga.ReplyDone).ThenNothing().
		WhenKeyed(seller.Accepted(birch)).ThenSendsTo(birch.ID(), seller.Withdraw(birch)).
		WhenKeyed(taken).ThenSends(parcelOf(vase))
}

// undoBoth confirms the undos of acme and birch. Their labels are voided already.
func undoBoth(s *sagatest.Scenario) *sagatest.Scenario {
	for _, l := range []order.Line{vase, rug} {
		s.WhenReply("offer:"+l.Seller, saga.ReplyDone).ThenSends(release(l))
	}
	return s.WhenReply("reserve-part:acme:vase", saga.ReplyDone).ThenNothing().WhenReply("reserve-part:birch:rug", saga.ReplyDone)
}

// voidLabel confirms the undos of a seller's label and acceptance.
func voidLabel(s *sagatest.Scenario, r seller.Ref) {
	s.WhenReply("label:"+r.Seller, saga.ReplyDone).ThenSends(seller.Withdraw(r)).
		WhenReply("accept:"+r.Seller, saga.ReplyDone).ThenSends(seller.Withdraw(r))
}

func TestDeclinedCardUndoesAllSellers(t *testing.T) {
	t.Parallel()
	s := accept(acmeIsReady(t), birch).ThenSends(sagatest.Call("pay")).
		WhenCallReturns("pay", nil, bus.Refuse("card_declined", errors.New("no money"))).ThenSends(seller.VoidLabel(acme), seller.VoidLabel(birch))
	voidLabel(s, acme)
	voidLabel(s, birch)
	undoBoth(s).ThenSends(cancel(checkout.Declined)).ThenCompensated()
}

func TestCancellationUndoesAllSellers(t *testing.T) {
	t.Parallel()
	s := acmeIsReady(t).WhenKeyed(request).ThenSends(seller.VoidLabel(acme), seller.Withdraw(birch))
	voidLabel(s, acme)
	undoBoth(s).ThenSends(cancel(checkout.Withdrawn)).ThenCompensated().
		WhenKeyed(seller.Accepted(birch)).ThenSends(seller.Withdraw(birch)).
		WhenReply("accept:birch", saga.ReplyDone).ThenCompensated()
}

func TestOrderThatWantsEverythingNeedsEverySeller(t *testing.T) {
	t.Parallel()
	whole := order.Basket{Lines: []order.Line{vase, rug}}
	submit(t, whole).WhenCausedBy("reserve:vase", reserved).
		WhenCausedBy("reserve:rug", soldOut).ThenCompensates("reserve:vase").ThenSends(cancel(checkout.OutOfStock)).ThenCompensated()

	s := submit(t, whole).WhenCausedBy("reserve:vase", reserved).
		WhenCausedBy("reserve:rug", reserved).ThenSends(seller.Offer(acme), seller.Offer(birch)).
		WhenReply("offer:acme", saga.ReplyDone).WhenReply("offer:birch", saga.ReplyDone)
	accept(s, acme).
		After(reviewWithin).ThenSends(seller.Withdraw(birch), sagatest.Call("all-or-nothing")).
		WhenReply("offer:birch", saga.ReplyDone).
		WhenCallReturns("all-or-nothing", nil, bus.Refuse("incomplete", errors.New("a seller is left out"))).
		ThenCompensates("label:acme", "accept:acme", "offer:acme", "reserve").ThenSends(cancel(checkout.NotAccepted)).ThenCompensated()
}

// The shop's own lines need no acceptance, and are left out one by one.
func TestOwnLinesAreLeftOutSingly(t *testing.T) {
	t.Parallel()
	withoutJar := func(lines ...order.Line) *sagatest.Scenario {
		return partialOrder(t, lines...).In("stock-jar").WhenCausedBy("reserve-own:shop:jar", soldOut).In("stock-cup")
	}
	withoutJar(cup, jar).WhenCausedBy("reserve-own:shop:cup", reserved).ThenSends(sagatest.Call("pay")).WhenKeyed(taken).ThenSends(parcelOf(cup))
	withoutJar(cup, jar).WhenCausedBy("reserve-own:shop:cup", soldOut).ThenSends(cancel(checkout.OutOfStock)).ThenCompensated()

	s := withoutJar(jar, vase)
	offer(s, vase)
	accept(s, acme).ThenSends(sagatest.Call("pay")).WhenKeyed(taken).ThenSends(parcelOf(vase))
}

// The largest basket that an order accepts starts all its children, with the longest names.
func TestLargestBasketFitsTheSaga(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	b := order.Basket{Account: "ann", Partial: true}
	for i := range order.MaxLines {
		l := order.Line{SKU: fmt.Sprintf("%0*d", order.MaxSKU, i), Quantity: 1, Cents: 1}
		if i < order.MaxSellers {
			l.Seller = fmt.Sprintf("%s%03d", strings.Repeat(":", order.MaxSeller-3), i)
		}
		b.Lines = append(b.Lines, l)
	}
	if _, err := b.Merged(); err != nil {
		t.Fatal(err)
	}
	var reservations []any
	for _, l := range b.Lines {
		reservations = append(reservations, stock.Reserve{SKU: l.SKU, Order: id, Quantity: 1})
	}
	sagatest.For(t, saga.Define(checkout.Marketplace(nil, time.Hour))).In("order-" + id).
		When(order.Submitted{Basket: b}).ThenSends(reservations...).ThenRunning()
}
