package docs

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type PurchaseMade struct{ Cents int64 }

var (
	PurchaseEvents = eventstore.NewCatalog(eventstore.TypeOf[PurchaseMade]("purchase.made"))
	ErrDeclined    = errors.New("the card was declined")
)

type Gateway interface {
	Charge(ctx context.Context, key string, cents int64) (id string, err error)
	Void(ctx context.Context, key, chargeKey string) error
}

type Mailer interface {
	Send(ctx context.Context, key, order string) error
}

func deliver(context.Context, Purchase, saga.Invocation) (struct{}, error) { return struct{}{}, nil }

// region functions

// Purchase is the state of one saga instance.
type Purchase struct {
	Cents   int64
	Payment string
}

type Payment struct{ ID string }

type Payments struct{ Gateway Gateway }

func (p Payments) Charge(ctx context.Context, s Purchase, call saga.Invocation) (Payment, error) {
	id, err := p.Gateway.Charge(ctx, call.Key, s.Cents)
	if errors.Is(err, ErrDeclined) {
		return Payment{}, bus.Refuse("card_declined", err)
	}
	return Payment{id}, err
}

func (p Payments) Refund(ctx context.Context, _ Purchase, call saga.Invocation) (struct{}, error) {
	return struct{}{}, p.Gateway.Void(ctx, call.Key, call.Undoes)
}

// endregion

// region process

func (s Purchase) charged(p Payment) Purchase {
	s.Payment = p.ID
	return s
}

func purchaseSaga(payments Payments) saga.Definition {
	return saga.Define(saga.Process[Purchase]{
		Name: "purchase", Version: 1, Events: PurchaseEvents,
		Start: saga.StartOn(func(e saga.Event[PurchaseMade]) Purchase { return Purchase{Cents: e.Payload.Cents} }),
		Steps: []saga.Step[Purchase]{
			{
				Name: "charge", Deadline: time.Hour,
				Do:   saga.Call(payments.Charge, Purchase.charged),
				Undo: saga.Call(payments.Refund, nil),
			},
			{Name: "deliver", Do: saga.Call(deliver, nil), Pivot: true},
		},
	})
}

// endregion

// region scenario

func TestDeliveryIsRefused(t *testing.T) {
	t.Parallel()
	sagatest.For(t, purchaseSaga(Payments{})).
		When(PurchaseMade{Cents: 500}).ThenSends(sagatest.Call("charge")).
		WhenCallReturns("charge", Payment{"ch_7"}, nil).ThenSends(sagatest.Call("deliver")).
		WhenCallReturns("deliver", nil, bus.Refuse("no_route", errors.New("no route"))).
		ThenCompensates("charge").ThenState(Purchase{Cents: 500, Payment: "ch_7"})
}

// endregion

func TestLimitedCallAndCallOn(t *testing.T) {
	t.Parallel()
	var payments Payments
	var mailer Mailer
	// region limit
	provider := &bus.Limit{Concurrency: 8, PerSecond: 25}
	charge := saga.Call(payments.Charge, Purchase.charged, bus.WithLimit(provider))
	// endregion
	sagatest.For(t, saga.Define(saga.Process[Purchase]{
		Name: "limited", Version: 1, Events: PurchaseEvents, Steps: []saga.Step[Purchase]{{Name: "charge", Do: charge, Pivot: true}},
		Start: saga.StartOn(func(saga.Event[PurchaseMade]) Purchase { return Purchase{} }),
	})).When(PurchaseMade{}).ThenSends(sagatest.Call("charge"))

	// region reactor
	receipts := saga.CallOn("receipts", PurchaseEvents,
		func(ctx context.Context, e saga.Event[PurchaseMade], call saga.Invocation) error {
			return mailer.Send(ctx, call.Key, e.Stream.ID)
		})
	// endregion
	sagatest.For(t, receipts).When(PurchaseMade{}).ThenSends(sagatest.Call("receipts"))
}
