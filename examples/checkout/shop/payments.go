package shop

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
)

// region payments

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

// endregion

// record executes a decision on the payment of an order.
func (s *Shop) record(ctx context.Context, order string, decide func(payment.Payment) ([]payment.Event, error)) (bus.Reply, error) {
	result, err := s.Payments.Handle(ctx, order, decide)
	return bus.Reply{
		Stream: payment.Type.Stream(order), Version: result.Version, Token: result.Token, Repeated: result.Repeated, Attempts: result.Attempts,
	}, err
}

// WebhookPath is the URL path that receives the provider's webhooks.
const WebhookPath = "/webhooks/payments"

// maxWebhookBytes limits the size of a webhook's body.
const maxWebhookBytes = 1 << 16

// Webhooks returns a handler that records the provider's webhooks, which must be signed with secret. If a webhook
// cannot be stored, the handler responds with status 503, and the provider sends it again.
func (s *Shop) Webhooks(secret string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxWebhookBytes))
		if err != nil || !provider.Verify(secret, body, r.Header.Get(provider.SignatureHeader)) {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		var hook provider.Webhook
		if err := json.Unmarshal(body, &hook); err != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		switch err := s.settle(r.Context(), hook); {
		case errors.Is(err, payment.ErrAmount):
			w.WriteHeader(http.StatusUnprocessableEntity)
		case err != nil:
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	})
}

// settle records that money was taken. The charge's key is the ID of the Take command. Using it as the causation ID
// lets the saga match the event to that attempt.
func (s *Shop) settle(ctx context.Context, hook provider.Webhook) error {
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{CausationID: hook.Charge, Actor: "payment provider"})
	_, err := s.Payments.Handle(ctx, hook.Order, payment.Settle{
		Order: hook.Order, Charge: hook.Charge, Receipt: hook.Receipt, Cents: hook.Cents,
	}.Decide)
	return err
}
