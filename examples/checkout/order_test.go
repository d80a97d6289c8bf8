package main_test

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/examples/checkout/order"
)

var kettle = order.Submitted{Basket: basketOf(order.Line{SKU: "kettle", Quantity: 2, Cents: 9000})}

func TestConfirmed(t *testing.T) {
	t.Parallel()
	aggregatetest.For(t, order.Type).Given(kettle).
		When(order.Confirm{Order: "7"}.Decide).ThenError(order.ErrNotSent).
		When(order.Send{}.Decide).Then(order.Sent{}).
		When(order.Send{}.Decide).ThenError(order.ErrSent).
		When(order.Cancel{Order: "7", Reason: "late"}.Decide).ThenError(order.ErrSent).
		When(order.Confirm{Order: "7"}.Decide).Then(order.Confirmed{}).
		When(order.Confirm{Order: "7"}.Decide).Then().
		When(order.Send{}.Decide).ThenError(order.ErrSent).
		When(order.Cancel{Order: "7", Reason: "late"}.Decide).ThenError(order.ErrSent)
}

func TestCancelled(t *testing.T) {
	t.Parallel()
	aggregatetest.For(t, order.Type).Given(kettle).
		When(order.Cancel{Order: "7", Reason: "declined"}.Decide).Then(order.Cancelled{Reason: "declined"}).
		When(order.Cancel{Order: "7", Reason: "not paid"}.Decide).Then().
		ThenState(order.Order{Basket: kettle.Basket, Status: order.StatusCancelled, Reason: "declined"}).
		When(order.Send{}.Decide).ThenError(order.ErrCancelled).
		When(order.Confirm{Order: "7"}.Decide).ThenError(order.ErrCancelled)
}

func TestInvoiceAndMailAreIdempotent(t *testing.T) {
	t.Parallel()
	aggregatetest.For(t, order.Type).Given(kettle).
		When(order.Invoice{Order: "7"}.Decide).Then(order.Invoiced{Number: "R-7"}).
		When(order.Invoice{Order: "7"}.Decide).Then().
		When(order.TellCustomer{Order: "7"}.Decide).Then(order.CustomerTold{Account: "ann"}).
		When(order.TellCustomer{Order: "7"}.Decide).Then().
		ThenState(order.Order{Basket: kettle.Basket, Status: order.StatusOpen, Invoice: "R-7", Invoices: 1, Mails: 1})
}

func TestCommandsRequirePlacedOrder(t *testing.T) {
	t.Parallel()
	none := aggregatetest.For(t, order.Type)
	none.When(order.Send{}.Decide).ThenError(order.ErrNotPlaced)
	none.When(order.Confirm{}.Decide).ThenError(order.ErrNotPlaced)
	none.When(order.Cancel{}.Decide).ThenError(order.ErrNotPlaced)
	none.When(order.Invoice{}.Decide).ThenError(order.ErrNotPlaced)
	none.When(order.TellCustomer{}.Decide).ThenError(order.ErrNotPlaced)
}

func basketOf(lines ...order.Line) order.Basket {
	return order.Basket{Account: "ann", Lines: lines, Card: "visa", Country: "DE"}
}

var (
	cups    = order.Line{SKU: "cup", Quantity: 2, Cents: 1790}
	samovar = order.Line{SKU: "samovar", Quantity: 1, Cents: order.ReviewFrom}
)

func TestSubmitMergesLines(t *testing.T) {
	t.Parallel()
	submit := order.Submit{Basket: basketOf(cups, samovar, cups)}
	aggregatetest.For(t, order.Type).
		When(submit.Decide).Then(order.Submitted{Basket: basketOf(order.Line{SKU: "cup", Quantity: 4, Cents: 3580}, samovar)}).
		When(submit.Decide).Then().
		When(order.Submit{Basket: basketOf(cups, samovar)}.Decide).ThenError(order.ErrPlaced)
}

func TestSubmitChecksTheBasket(t *testing.T) {
	t.Parallel()
	var full []order.Line
	for i := range order.MaxLines {
		full = append(full, order.Line{SKU: strconv.Itoa(i), Quantity: 1, Cents: 1})
	}
	submit := func(lines ...order.Line) func(order.Order) ([]order.Event, error) {
		return order.Submit{Basket: basketOf(lines...)}.Decide
	}
	aggregatetest.For(t, order.Type).
		When(submit(order.Line{SKU: strings.Repeat("x", order.MaxSKU+1), Quantity: 1, Cents: 1})).ThenError(order.ErrInvalid).
		When(order.Submit{Basket: order.Basket{Lines: []order.Line{cups}}}.Decide).ThenError(order.ErrInvalid).
		When(submit(order.Line{Quantity: 1, Cents: 1})).ThenError(order.ErrInvalid).
		When(submit(order.Line{SKU: "cup", Quantity: 1})).ThenError(order.ErrInvalid).
		When(submit()).ThenError(order.ErrInvalid).
		When(submit(cups, order.Line{SKU: "cup", Quantity: -1})).ThenError(order.ErrInvalid).
		When(submit(cups, order.Line{SKU: "cup", Quantity: 1, Cents: math.MaxInt64})).ThenError(order.ErrTooLarge).
		When(submit(append(full, cups)...)).ThenError(order.ErrTooLarge).
		When(submit(full...)).Then(order.Submitted{Basket: basketOf(full...)})
}

func TestReviewHasOneVerdict(t *testing.T) {
	t.Parallel()
	aggregatetest.For(t, order.Type).Given(order.Submitted{Basket: basketOf(samovar)}).
		When(order.Approve{Reviewer: "a"}.Decide).Then(order.Approved{Reviewer: "a"}).
		When(order.Approve{Reviewer: "b"}.Decide).Then(order.Approved{Reviewer: "b"}).
		When(order.Reject{Reviewer: "c"}.Decide).ThenError(order.ErrReviewed)
	aggregatetest.For(t, order.Type).Given(order.Submitted{Basket: basketOf(cups)}).
		When(order.Reject{}.Decide).ThenError(order.ErrNoReview)
}

func TestRequestStopsTheHandOver(t *testing.T) {
	t.Parallel()
	request := order.RequestCancellation{}.Decide
	aggregatetest.For(t, order.Type).Given(order.Submitted{Basket: basketOf(cups)}).
		When(request).Then(order.CancellationRequested{}).
		When(request).Then().
		When(order.Send{}.Decide).ThenError(order.ErrWithdrawn)
}
