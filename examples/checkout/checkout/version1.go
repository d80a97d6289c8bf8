package checkout

//lint:file-ignore SA1019 This file defines version 1 of the saga, which sends the deprecated payment commands.

import (
	"time"

	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/saga"
)

// Definition is version 1 of the saga of an order. It takes the payment with commands, whose handlers are in package
// shop.
//
// Deprecated: Use [Marketplace].
var Definition = saga.Define(version1())

// All returns version 1 of the saga, [CancelUnpaid] and [TakeOut].
//
// Deprecated: Use [Sagas].
func All() []saga.Definition { return []saga.Definition{Definition, CancelUnpaid, TakeOut} }

// version1 differs from version 2 only in the payment step.
func version1() saga.Process[State] {
	p := version2(payments{})
	p.Version = 1
	p.Steps[1] = saga.Step[State]{
		Name:      "take-payment",
		Do:        saga.Send(State.pay),
		Undo:      saga.Send(State.refund),
		Succeeded: answersV2{saga.OnKey(paid, State.paid)},
		Refused:   answersV2{saga.On(func(s State, _ saga.Event[payment.Declined]) State { return s.declined("") })},
		Failed:    answersV2{saga.On(State.postponed)},
		Deadline:  8 * time.Minute,
		Retry:     saga.Retry{Attempts: 3, Base: time.Second, Cap: time.Minute},
	}
	return p
}

func (s State) pay() (string, payment.Take) {
	return s.Order, payment.Take{Order: s.Order, Account: s.Wanted.Account, Card: s.Wanted.Card, Cents: s.Wanted.Cents}
}

func (s State) refund() (string, payment.Refund) { return s.Order, payment.Refund{Order: s.Order} }

func (s State) postponed(saga.Event[payment.Postponed]) State { return s }
