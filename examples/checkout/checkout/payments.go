package checkout

import (
	"context"
	"errors"
	"net/http"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/saga"
)

// Provider is the payment provider's API. [*provider.Client] implements it.
type Provider interface {
	Take(ctx context.Context, key string, charge provider.Charge) error
	Refund(ctx context.Context, key, charge string) (provider.Refund, error)
}

// payments has the functions of the payment step. They may run more than once, always with the same key.
type payments struct{ provider Provider }

// region payments

func (p payments) charge(ctx context.Context, o Order, in saga.Invocation) (struct{}, error) {
	_, cents := o.toShip().Total()
	charge := provider.Charge{Order: o.ID, Account: o.Basket.Account, Card: o.Basket.Card, Cents: cents}
	return struct{}{}, classify(p.provider.Take(ctx, in.Key, charge))
}

func (p payments) refund(ctx context.Context, _ Order, in saga.Invocation) (provider.Refund, error) {
	refund, err := p.provider.Refund(ctx, in.Key, in.Undoes)
	return refund, classify(err)
}

// classify marks the provider's errors that need no retry, or a later one. Other errors are retried with backoff.
func classify(err error) error {
	switch e, ok := errors.AsType[*provider.StatusError](err); {
	case !ok:
	case e.Status == http.StatusPaymentRequired:
		return bus.Refuse("card_declined", err) // nothing to refund
	case e.Final:
		return bus.Permanent(err) // a charge is refunded
	case e.RetryAfter > 0:
		return bus.RetryAfter(e.RetryAfter, err)
	}
	return err
}

// endregion
