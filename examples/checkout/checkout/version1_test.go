package checkout_test

//lint:file-ignore SA1019 This file tests version 1 of the saga, which sends the deprecated payment commands.

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/checkout"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

var take = payment.Take{Order: id, Account: "ann", Card: "visa", Cents: 9000}

func givenVersion1(t *testing.T, events ...any) *sagatest.Scenario {
	t.Helper()
	return sagatest.For(t, checkout.Definition).In("order-" + id).Given(append([]any{placed}, events...)...)
}

func TestDeclinedInVersion1(t *testing.T) {
	t.Parallel()
	givenVersion1(t, reserved).
		When(payment.Declined{Charge: "c1", Reason: "no money"}).ThenCompensates("reserve-stock").
		ThenSends(cancel(checkout.Declined)).
		ThenCompensated()
}

// A busy provider has charged nothing, so the saga retries after a backoff and without a refund.
func TestBusyProviderIsRetried(t *testing.T) {
	t.Parallel()
	givenVersion1(t, reserved).
		When(payment.Postponed{Charge: "c1", Reason: "busy"}).ThenNothing().
		After(2 * time.Second).ThenSends(take).
		WhenKeyed(taken).ThenSends(parcel)
}

func TestBusyProviderExhaustsRetries(t *testing.T) {
	t.Parallel()
	busy := payment.Postponed{Charge: "c1", Reason: "busy"}
	givenVersion1(t, reserved).
		When(busy).ThenNothing().After(time.Minute).ThenSends(take).
		When(busy).ThenNothing().After(time.Minute).ThenSends(take).
		When(busy).ThenCompensates("reserve-stock").ThenSends(cancel(checkout.NoAnswer)).
		ThenCompensated()
}

// If the provider does not answer, the saga refunds the charge before it retries.
func TestNoAnswerRefundsBeforeRetry(t *testing.T) {
	t.Parallel()
	refund := payment.Refund{Order: id}
	s := givenVersion1(t, reserved)
	for range 2 {
		s.WhenReply("take-payment", saga.ReplyFailed, "no answer").ThenSends(refund).
			WhenReply("take-payment", saga.ReplyDone).ThenNothing().
			After(time.Minute).ThenSends(take)
	}
	s.WhenReply("take-payment", saga.ReplyFailed, "no answer").ThenCompensates("take-payment", "reserve-stock").
		ThenSends(cancel(checkout.NoAnswer)).
		ThenCompensated()
}

// A late webhook for a refunded charge triggers another refund. It does not complete the next attempt.
func TestLateWebhook(t *testing.T) {
	t.Parallel()
	givenVersion1(t, reserved).
		WhenReply("take-payment", saga.ReplyFailed, "no answer").ThenSends(payment.Refund{Order: id}).
		WhenReply("take-payment", saga.ReplyDone).ThenNothing().
		After(time.Minute).ThenSends(take).
		WhenCausedByAttempt("take-payment", 1, taken).ThenSends(payment.Refund{Order: id}).ThenRunning()
}
