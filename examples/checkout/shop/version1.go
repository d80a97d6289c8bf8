package shop

//lint:file-ignore SA1019 This file handles the payment commands of version 1 of the checkout saga.

import (
	"context"
	"errors"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
)

// registerEarlierVersions registers the commands that only versions 1 and 2 of the saga send.
func (s *Shop) registerEarlierVersions(b *bus.Bus) {
	bus.Handle(b, shipping.HandOverType, func(ctx context.Context, c shipping.HandOver) (bus.Reply, error) {
		return s.handOver(ctx, c.Order, c.Decide)
	})
	bus.Handle(b, payment.TakeType, s.take)
	bus.Handle(b, payment.RefundType, s.refund)
}

// take charges the card and records the provider's answer. It may run more than once, so the command's ID is the
// idempotency key.
func (s *Shop) take(ctx context.Context, c payment.Take) (bus.Reply, error) {
	command, _ := bus.CommandFrom(ctx) // always set in a handler
	charge := command.ID.String()
	answer, err := s.provider.Charge(ctx, charge, provider.Charge{Order: c.Order, Account: c.Account, Card: c.Card, Cents: c.Cents})
	switch {
	case errors.Is(err, provider.ErrVoid):
		return s.record(ctx, c.Order, payment.Abandon{}.Decide)
	case err != nil: // the outcome of the charge is unknown
		return bus.Reply{}, aggregate.Transient(err)
	}
	switch answer {
	case provider.Declined:
		return s.record(ctx, c.Order, payment.Decline{Charge: charge, Reason: "the card was declined"}.Decide)
	case provider.Busy:
		return s.record(ctx, c.Order, payment.Postpone{Charge: charge, Reason: "the provider is busy"}.Decide)
	}
	return s.record(ctx, c.Order, payment.Request{Charge: charge, Cents: c.Cents}.Decide)
}

// refund refunds the charge of the command that it compensates. If that charge has not reached the provider yet, the
// provider refuses it later.
func (s *Shop) refund(ctx context.Context, c payment.Refund) (bus.Reply, error) {
	command, _ := bus.CommandFrom(ctx)
	charge := command.Undoes.String()
	refund, err := s.provider.Refund(ctx, "undo:"+charge, charge)
	if err != nil {
		return bus.Reply{}, aggregate.Transient(err)
	}
	return s.record(ctx, c.Order, payment.GiveBack{Charge: charge, Cents: refund.Cents}.Decide)
}

// record executes a decision on the payment of an order.
func (s *Shop) record(ctx context.Context, order string, decide func(payment.Payment) ([]payment.Event, error)) (bus.Reply, error) {
	result, err := s.Payments.Handle(ctx, order, decide)
	return bus.Reply{
		Stream: payment.Type.Stream(order), Version: result.Version, Token: result.Token, Repeated: result.Repeated, Attempts: result.Attempts,
	}, err
}
