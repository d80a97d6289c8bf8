package provider

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// KeyHeader is the HTTP header that carries a request's idempotency key.
const KeyHeader = "Idempotency-Key"

const defaultGatewayTimeout = 10 * time.Second

// Config configures a [Provider]. Only Webhook is required.
type Config struct {
	// Webhook is the URL that is notified when money is taken.
	Webhook string
	// Secret signs the webhooks; see [Verify].
	Secret string
	// Seed determines which orders get simulated faults.
	Seed int64
	// GatewayTimeout is how long a simulated timeout lasts before the response with status 504. Default: 10 s.
	GatewayTimeout time.Duration
	// Logger receives a warning for each failed webhook delivery. Default: no logging.
	Logger *slog.Logger
}

// Provider is the payment service. It is safe for concurrent use, but only one call of Run may be active.
type Provider struct {
	pool *pgxpool.Pool
	cfg  Config
	wake chan struct{}
}

// Open creates any missing tables and returns a Provider. The caller closes pool.
func Open(ctx context.Context, pool *pgxpool.Pool, cfg Config) (*Provider, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	p := &Provider{pool: pool, cfg: cfg, wake: make(chan struct{}, 1)}
	return p, p.createTables(ctx)
}

// Charge is the body of a charge request.
type Charge struct {
	Order   string `json:"order"`
	Account string `json:"account"`
	Card    string `json:"card"`
	Cents   int64  `json:"cents"`
}

// refundRequest is the body of a refund request. It identifies the charge by its idempotency key.
type refundRequest struct {
	Charge string `json:"charge"`
}

// Refund is the response to a refund request. Cents is zero if the charge took no money.
type Refund struct {
	Charge string `json:"charge"`
	Cents  int64  `json:"cents"`
}

// errorBody is the response to a failed request.
type errorBody struct {
	Reason string `json:"reason"`
	Final  bool   `json:"final"` // repeating the request cannot help
}

func finalError(reason string) errorBody { return errorBody{Reason: reason, Final: true} }

// Handler returns the handler for POST /charges and POST /refunds.
func (p *Provider) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /charges", handle(p.serveCharge))
	mux.HandleFunc("POST /refunds", handle(p.serveRefund))
	return mux
}

// handle returns a handler that decodes a JSON request, calls serve and encodes the response.
func handle[R any](serve func(ctx context.Context, key string, request R) (status int, body any, err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request R
		key := r.Header.Get(KeyHeader)
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<16)).Decode(&request); err != nil || key == "" {
			writeJSON(w, http.StatusBadRequest, finalError("send a JSON body and an idempotency key in the header "+KeyHeader))
			return
		}
		status, body, err := serve(r.Context(), key, request)
		if err != nil {
			status, body = http.StatusInternalServerError, errorBody{Reason: "database error; retry with the same key"}
		}
		writeJSON(w, status, body)
	}
}

func writeJSON(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	if status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // the client may have disconnected
}

func (p *Provider) serveCharge(ctx context.Context, key string, c Charge) (int, any, error) {
	if c.Order == "" || c.Cents < 1 {
		return http.StatusBadRequest, finalError("order must not be empty, and cents must be at least 1"), nil
	}
	result, err := p.charge(ctx, key, c)
	switch {
	case errors.Is(err, errKeyReused):
		return http.StatusUnprocessableEntity, finalError("the idempotency key was used for a different request"), nil
	case err != nil:
		return 0, nil, err
	}
	if result.beforeResponse && result.created && result.outcome == taken {
		p.deliver(ctx, result.webhook) // Run retries a failed delivery
	} else {
		p.notify()
	}
	if result.timesOut && (result.created || c.Card == CardSilent) && result.outcome != void {
		sleep(ctx, cmp.Or(p.cfg.GatewayTimeout, defaultGatewayTimeout))
		if !result.created {
			return http.StatusGatewayTimeout, finalError("the bank does not answer; refund the charge"), nil
		}
		return http.StatusGatewayTimeout, errorBody{Reason: "the bank did not answer; retry with the same key"}, nil
	}
	switch result.outcome {
	case declined:
		return http.StatusPaymentRequired, finalError("the card was declined"), nil
	case busy:
		return http.StatusServiceUnavailable, errorBody{Reason: "the provider is busy, and did not attempt the charge"}, nil
	case void:
		return http.StatusConflict, finalError("the charge was refunded before it arrived"), nil
	}
	return http.StatusAccepted, struct{}{}, nil
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done(): // the client disconnected
	case <-time.After(d):
	}
}

func (p *Provider) serveRefund(ctx context.Context, key string, r refundRequest) (int, any, error) {
	if r.Charge == "" {
		return http.StatusBadRequest, finalError("charge must be the idempotency key of a charge"), nil
	}
	refund, err := p.refund(ctx, key, r.Charge)
	switch {
	case errors.Is(err, errKeyReused):
		return http.StatusUnprocessableEntity, finalError("the idempotency key was used for a different request"), nil
	case err != nil:
		return 0, nil, err
	}
	p.notify()
	return http.StatusOK, refund, nil
}

// notify wakes Run to deliver the webhooks that are due.
func (p *Provider) notify() {
	select {
	case p.wake <- struct{}{}:
	default: // a wake-up is already pending
	}
}
