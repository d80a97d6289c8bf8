package main_test

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/examples/checkout/payment"
)

func TestSettledOnce(t *testing.T) {
	t.Parallel()
	taken := payment.Taken{Order: "7", Charge: "c1", Receipt: "r1", Cents: 500}
	aggregatetest.For(t, payment.Type).
		When(payment.Settle(taken).Decide).Then(taken).
		When(payment.Settle(taken).Decide).Then().
		When(payment.Settle{Order: "7", Charge: "c1", Cents: 501}.Decide).ThenError(payment.ErrAmount).
		When(payment.Settle{Order: "7", Charge: "c2", Cents: 500}.Decide).Then(payment.Taken{Order: "7", Charge: "c2", Cents: 500}).
		ThenState(payment.Payment{Taken: map[string]int64{"c1": 500, "c2": 500}})
}
