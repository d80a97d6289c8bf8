package shop

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/checkout/payment"
	"github.com/daybook-go/daybook/examples/checkout/provider"
)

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

// settle records that money was taken. The event's causation ID is the charge's idempotency key.
func (s *Shop) settle(ctx context.Context, hook provider.Webhook) error {
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{CausationID: hook.Charge, Actor: "payment provider"})
	_, err := s.Payments.Handle(ctx, hook.Order, payment.Settle{
		Order: hook.Order, Charge: hook.Charge, Receipt: hook.Receipt, Cents: hook.Cents,
	}.Decide)
	return err
}
