package checkout_test

import (
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

const (
	id           = "1-0007"
	reviewWithin = 48 * time.Hour
	grace        = 30 * time.Minute
)

var (
	// submitted needs a review.
	submitted = order.Submitted{Grace: grace, Basket: order.Basket{Account: "ann", Card: "visa", Country: "DE", Lines: []order.Line{
		{SKU: "cup", Quantity: 2, Cents: 1790}, {SKU: "samovar", Quantity: 1, Cents: order.ReviewFrom},
	}}}
	dispatch = shipping.Dispatch{Order: id, Items: map[string]int64{"cup": 2, "samovar": 1}, Country: "DE"}
	request  = order.CancellationRequested{}
	tooLate  = order.RefuseCancellation{Order: id}
	reserved = stock.Reserved{Order: id, Quantity: 2}
	taken    = payment.Taken{Order: id, Charge: "c1", Receipt: "r1", Cents: 9000}
)

func cancel(reason string) order.Cancel { return order.Cancel{Order: id, Reason: reason} }

func newScenario(t *testing.T) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, saga.Define(checkout.Marketplace(nil, reviewWithin))).In("order-" + id)
}

// Each of these functions returns a scenario that has reached a step.

func atReserve(t *testing.T) *sagatest.Scenario { return newScenario(t).Given(submitted) }

func atReview(t *testing.T) *sagatest.Scenario {
	return atReserve(t).WhenCausedBy("reserve:cup", reserved).WhenCausedBy("reserve:samovar", reserved)
}

func atPay(t *testing.T) *sagatest.Scenario   { return atReview(t).Given(order.Approved{}) }
func atGrace(t *testing.T) *sagatest.Scenario { return atPay(t).Given(taken) }
func atShip(t *testing.T) *sagatest.Scenario  { return atGrace(t).After(grace).ThenSends(dispatch) }
func atTell(t *testing.T) *sagatest.Scenario  { return atShip(t).Given(shipping.Dispatched(dispatch)) }

func TestDefinitionsAreValid(t *testing.T) {
	t.Parallel()
	for _, d := range checkout.Sagas(nil) {
		if err := d.Validate(); err != nil {
			t.Error(err)
		}
	}
}

func TestBasketIsConfirmed(t *testing.T) {
	t.Parallel()
	newScenario(t).
		When(submitted).ThenSends(stock.Reserve{SKU: "cup", Order: id, Quantity: 2}, stock.Reserve{SKU: "samovar", Order: id, Quantity: 1}).
		WhenCausedBy("reserve:cup", reserved).ThenNothing().
		WhenCausedBy("reserve:samovar", reserved).ThenNothing().
		WhenKeyed(order.Approved{}).ThenSends(sagatest.Call("pay")).
		WhenKeyed(taken).ThenNothing().
		After(grace).ThenSendsTo(id, dispatch).
		When(shipping.Dispatched(dispatch)).ThenSends(order.Invoice{Order: id}, order.TellCustomer{Order: id}).
		WhenCommandReturns("invoice", "R-"+id).ThenNothing().
		WhenReply("mail", saga.ReplyDone).ThenSends(order.Confirm{Order: id}).
		ThenCompleted()
}

func TestSoldOutLineReleasesTheOthers(t *testing.T) {
	t.Parallel()
	atReserve(t).
		WhenCausedBy("reserve:samovar", stock.Rejected{Order: id, Quantity: 1}).ThenNothing().
		WhenCausedBy("reserve:cup", reserved).ThenSendsTo("cup", stock.Release{SKU: "cup", Order: id, Quantity: 2}).
		WhenReply("reserve:cup", saga.ReplyDone).ThenSends(cancel(checkout.OutOfStock)).
		ThenCompensated()
}

func TestPartialOrderShipsWhatIsInStock(t *testing.T) {
	t.Parallel()
	partial := submitted
	partial.Basket.Partial = true
	withoutSamovar := func() *sagatest.Scenario {
		return newScenario(t).Given(partial, order.Approved{}).In("item-samovar").WhenCausedBy("reserve-own:shop:samovar", stock.Rejected{Order: id}).In("item-cup")
	}
	withoutSamovar().WhenCausedBy("reserve-own:shop:cup", reserved).ThenSends(sagatest.Call("pay")).
		WhenKeyed(taken).After(grace).ThenSends(shipping.Dispatch{Order: id, Items: map[string]int64{"cup": 2}, Country: "DE"}).
		When(shipping.Refused{Order: id}).ThenCompensates("pay", "reserve-own:shop:cup").ThenSends(cancel(checkout.NoCarrier))
	withoutSamovar().WhenCausedBy("reserve-own:shop:cup", stock.Rejected{Order: id}).ThenSends(cancel(checkout.OutOfStock)).ThenCompensated()
}

func TestApprovalComesEarlyAndTwice(t *testing.T) {
	t.Parallel()
	atReserve(t).
		WhenKeyed(order.Approved{}).ThenNothing().
		WhenCausedBy("reserve:cup", reserved).
		WhenCausedBy("reserve:samovar", reserved).ThenSends(sagatest.Call("pay")).
		WhenKeyed(order.Approved{}).ThenNothing()
}

func TestReviewFails(t *testing.T) {
	t.Parallel()
	atReview(t).WhenKeyed(order.Rejected{}).ThenCompensates("reserve").ThenSends(cancel(checkout.Rejected)).ThenCompensated()
	atReview(t).
		After(reviewWithin - time.Second).ThenNothing().
		After(time.Second).ThenCompensates("reserve").ThenSends(cancel(checkout.NotReviewed)).ThenCompensated().
		WhenKeyed(order.Approved{}).ThenNothing().ThenCompensated()
	atReview(t).After(reviewWithin).ThenSends(stock.Release{SKU: "cup", Order: id, Quantity: 2}, stock.Release{SKU: "samovar", Order: id, Quantity: 1}).
		WhenKeyed(order.Approved{}).ThenNothing().
		WhenReply("reserve", saga.ReplyDone).ThenSends(cancel(checkout.NotReviewed)).ThenCompensated()
}

func TestPaymentOrHandOverFails(t *testing.T) {
	t.Parallel()
	atPay(t).WhenCallReturns("pay", nil, bus.Refuse("card_declined", errors.New("no money"))).
		ThenCompensates("reserve").ThenSends(cancel(checkout.Declined)).ThenCompensated()
	atPay(t).WhenDeadline("pay").ThenCompensates("pay", "reserve").ThenSends(cancel(checkout.NoAnswer)).ThenCompensated().
		WhenKeyed(taken).ThenCompensates("pay").ThenCompensated()
	atShip(t).When(shipping.Refused{Order: id}).ThenCompensates("pay", "reserve").ThenSends(cancel(checkout.NoCarrier)).ThenCompensated()
}

func TestCustomerCancelsInTime(t *testing.T) {
	t.Parallel()
	check := func(s *sagatest.Scenario, undone ...string) {
		t.Helper()
		s.ThenCompensates(undone...).ThenSends(cancel(checkout.Withdrawn)).ThenCompensated()
	}
	check(atReserve(t).WhenKeyed(request), "reserve")
	check(atReview(t).WhenKeyed(request), "reserve")
	check(atPay(t).WhenKeyed(request), "pay", "reserve")
	check(atGrace(t).WhenKeyed(request), "pay", "reserve")

	// The order refuses to be sent. The saga may read the request before or after that refusal.
	stopped := bus.Refuse("withdrawn", order.ErrWithdrawn)
	check(atShip(t).WhenKeyed(request).ThenNothing().WhenHandlerReturns("ship", stopped), "pay", "reserve")
	check(atShip(t).WhenHandlerReturns("ship", stopped), "pay", "reserve")
}

func TestCustomerCancelsTooLate(t *testing.T) {
	t.Parallel()
	atShip(t).
		WhenKeyed(request).ThenNothing().
		When(shipping.Dispatched(dispatch)).ThenSends(order.Invoice{Order: id}, order.TellCustomer{Order: id}, tooLate)
	atTell(t).WhenKeyed(request).ThenSends(tooLate).ThenRunning()
	atTell(t).WhenCommandReturns("invoice", "R-"+id).WhenReply("mail", saga.ReplyDone).ThenSends(order.Confirm{Order: id}).ThenCompleted().
		WhenKeyed(request).ThenSends(tooLate).ThenCompleted().
		WhenKeyed(request).ThenNothing()
}

// If the outcome of the charge is unknown, the saga refunds it. It never charges under a second key.
func TestUnknownChargeIsRefunded(t *testing.T) {
	t.Parallel()
	for _, err := range []error{bus.Permanent(errors.New("the bank does not answer")), errors.New("connection refused")} {
		atPay(t).WhenCallReturns("pay", nil, err).ThenCompensates("pay", "reserve").ThenSends(cancel(checkout.NoAnswer)).ThenCompensated()
	}
}

// After the hand-over, the saga retries failed steps and never compensates.
func TestMailIsRetriedForever(t *testing.T) {
	t.Parallel()
	s := atTell(t)
	for range 20 {
		s.WhenReply("mail", saga.ReplyFailed, "the mail server is unavailable").ThenNothing().
			After(time.Minute).ThenSends(order.TellCustomer{Order: id})
	}
	s.ThenRunning()
}

func TestTakeOutEachItem(t *testing.T) {
	t.Parallel()
	sagatest.For(t, checkout.TakeOut).
		When(shipping.Dispatched(dispatch)).ThenSends(stock.TakeOut{SKU: "cup", Order: id}, stock.TakeOut{SKU: "samovar", Order: id})
}
