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

const id = "1-0007"

var (
	placed  = order.Placed{Account: "ann", SKU: "kettle", Quantity: 2, Cents: 9000, Card: "visa", Country: "DE"}
	reserve = stock.Reserve{SKU: "kettle", Order: id, Quantity: 2}
	parcel  = shipping.HandOver{Order: id, SKU: "kettle", Quantity: 2, Country: "DE"}

	reserved = stock.Reserved{Order: id, Quantity: 2}
	taken    = payment.Taken{Order: id, Charge: "c1", Receipt: "r1", Cents: 9000}
)

// given returns a scenario in which the order was placed and the events followed.
func given(t *testing.T, events ...any) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, checkout.New(nil)).In("order-" + id).Given(append([]any{placed}, events...)...)
}

func TestDefinitionsAreValid(t *testing.T) {
	t.Parallel()
	var errs []error
	for _, d := range checkout.Sagas(nil) {
		errs = append(errs, d.Validate())
	}
	if err := errors.Join(errs...); err != nil {
		t.Error(err)
	}
}

func TestOrderIsConfirmed(t *testing.T) {
	t.Parallel()
	sagatest.For(t, checkout.New(nil)).In("order-"+id).
		When(placed).ThenSendsTo("kettle", reserve).
		When(reserved).ThenSends(sagatest.Call("take-payment")).
		WhenCallReturns("take-payment", nil, nil).ThenNothing().
		WhenKeyed(taken).ThenSendsTo(id, parcel).
		When(shipping.HandedOver(parcel)).ThenSends(order.Invoice{Order: id}, order.TellCustomer{Order: id}).
		When(order.Invoiced{Number: "R-1"}).ThenNothing().
		When(order.CustomerTold{Account: "ann"}).ThenSends(order.Confirm{Order: id}).
		ThenCompleted().
		ThenState(checkout.State{Order: id, Wanted: placed, Receipt: "r1"})
}

func cancel(reason string) order.Cancel { return order.Cancel{Order: id, Reason: reason} }

func TestOutOfStock(t *testing.T) {
	t.Parallel()
	given(t).
		When(stock.Rejected{Order: id, Quantity: 2, Available: 1}).ThenSends(cancel(checkout.OutOfStock)).
		ThenCompensated()
}

func TestDeclined(t *testing.T) {
	t.Parallel()
	given(t, reserved).
		WhenCallReturns("take-payment", nil, bus.Refuse("card_declined", errors.New("no money"))).ThenCompensates("reserve-stock").
		ThenSends(cancel(checkout.Declined)).
		ThenCompensated()
}

func TestNoCarrier(t *testing.T) {
	t.Parallel()
	given(t, reserved, taken).
		When(shipping.Refused{Order: id, Reason: "too far"}).ThenCompensates("take-payment", "reserve-stock").
		ThenSends(cancel(checkout.NoCarrier)).
		ThenCompensated()
}

// Each compensation sends the right command to the right aggregate.
func TestCompensationCommands(t *testing.T) {
	t.Parallel()
	given(t, reserved, taken).
		When(shipping.Refused{Order: id, Reason: "too far"}).ThenSends(sagatest.Call("take-payment.undo")).
		WhenReply("take-payment", saga.ReplyDone).ThenSendsTo("kettle", stock.Release{SKU: "kettle", Order: id}).
		WhenReply("reserve-stock", saga.ReplyDone).ThenSends(cancel(checkout.NoCarrier)).
		WhenReply("compensated", saga.ReplyDone).ThenCompensated()
}

// The order is cancelled outside the saga before the parcel is handed over.
func TestOrderCancelledBeforeHandOver(t *testing.T) {
	t.Parallel()
	given(t, reserved, taken).
		WhenReply("hand-over", saga.ReplyRefused, "order: cancelled already").ThenCompensates("take-payment", "reserve-stock").
		ThenSends(cancel(checkout.NoAnswer)).
		ThenCompensated()
}

// If the outcome of the charge is unknown, the saga refunds it. It never charges under a second key.
func TestNoAnswerIsRefunded(t *testing.T) {
	t.Parallel()
	for _, err := range []error{bus.Permanent(errors.New("the bank does not answer")), errors.New("connection refused")} {
		given(t, reserved).
			WhenCallReturns("take-payment", nil, err).ThenCompensates("take-payment", "reserve-stock").
			ThenSends(cancel(checkout.NoAnswer)).
			ThenCompensated()
	}
}

// The payment's deadline passes before the webhook arrives. The late webhook repeats the refund.
func TestPaymentIsLate(t *testing.T) {
	t.Parallel()
	given(t, reserved).
		WhenDeadline("take-payment").ThenCompensates("take-payment", "reserve-stock").
		ThenSends(cancel(checkout.NoAnswer)).
		ThenCompensated().
		WhenKeyed(taken).ThenCompensates("take-payment").
		ThenCompensated()
}

// After the hand-over, the saga retries failed steps and never compensates.
func TestMailIsRetriedForever(t *testing.T) {
	t.Parallel()
	s := given(t, reserved, taken, shipping.HandedOver(parcel))
	for range 20 {
		s.WhenReply("mail", saga.ReplyFailed, "the mail server is unavailable").ThenNothing().
			After(time.Minute).ThenSends(order.TellCustomer{Order: id})
	}
	s.ThenRunning()
}

func TestCancelUnpaid(t *testing.T) {
	t.Parallel()
	after := func() *sagatest.Scenario {
		return sagatest.For(t, checkout.CancelUnpaid).In("order-" + id).Given(placed)
	}
	after().After(15*time.Minute-time.Second).ThenNothing().
		After(time.Second).ThenSendsTo(id, cancel(checkout.NotPaid))
	after().WhenKeyed(taken).ThenNothing().After(time.Hour).ThenNothing().ThenCompleted()
	after().WhenKeyed(order.Cancelled{Reason: "other"}).ThenNothing().After(time.Hour).ThenNothing().ThenCompleted()
}

func TestTakeOut(t *testing.T) {
	t.Parallel()
	sagatest.For(t, checkout.TakeOut).
		When(shipping.HandedOver(parcel)).ThenSendsTo("kettle", stock.TakeOut{SKU: "kettle", Order: id})
}
