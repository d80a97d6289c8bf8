package provider

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

// SignatureHeader is the header with the signature of a webhook's body.
const SignatureHeader = "Webhook-Signature"

const (
	pollInterval          = 100 * time.Millisecond // between queries for due webhooks
	maxConcurrentWebhooks = 16
	webhookTimeout        = 10 * time.Second // for one delivery
)

// Webhook is the body of a notification that money was taken.
type Webhook struct {
	// ID identifies the webhook. Duplicates have the same ID.
	ID int64 `json:"id"`
	// Charge is the idempotency key of the charge.
	Charge  string `json:"charge"`
	Order   string `json:"order"`
	Receipt string `json:"receipt"`
	Cents   int64  `json:"cents"`
}

// Sign returns the signature of a webhook's body.
func Sign(secret string, body []byte) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

// Verify reports whether signature is the signature of body under secret.
func Verify(secret string, body []byte, signature string) bool {
	return hmac.Equal([]byte(Sign(secret, body)), []byte(signature))
}

// Run delivers webhooks until ctx ends, and then returns nil. It returns an error only if a database query fails.
func (p *Provider) Run(ctx context.Context) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		if err := p.deliverDue(ctx); err != nil && ctx.Err() == nil {
			return fmt.Errorf("provider: webhooks: %w", err)
		}
		select {
		case <-p.wake:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *Provider) deliverDue(ctx context.Context) error {
	for {
		rows, err := p.pool.Query(ctx, `SELECT webhook FROM payment_provider.webhooks
			WHERE copies > 0 AND due_at <= clock_timestamp() ORDER BY due_at LIMIT 200`)
		if err != nil {
			return err
		}
		due, err := pgx.CollectRows(rows, pgx.RowTo[int64])
		if err != nil || len(due) == 0 {
			return err
		}
		var g errgroup.Group
		g.SetLimit(maxConcurrentWebhooks)
		for _, webhook := range due {
			g.Go(func() error { p.deliver(ctx, webhook); return nil })
		}
		_ = g.Wait() // deliver reschedules its own failures
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// deliver sends a webhook once and records the result. A failed delivery is rescheduled with exponential backoff.
func (p *Provider) deliver(ctx context.Context, webhook int64) {
	err := p.send(ctx, webhook)
	if ctx.Err() != nil {
		return // the webhook stays due
	}
	update := "UPDATE payment_provider.webhooks SET copies = copies - 1, tries = 0 WHERE webhook = $1 AND copies > 0"
	if err != nil {
		p.cfg.Logger.Warn("webhook delivery failed; it will be retried", "webhook", webhook, "error", err)
		update = `UPDATE payment_provider.webhooks SET tries = tries + 1, due_at = clock_timestamp() + least(power(2, tries) * interval '50 ms', interval '5 s')
			WHERE webhook = $1`
	}
	if _, err := p.pool.Exec(ctx, update, webhook); err != nil {
		p.cfg.Logger.Warn("recording a webhook delivery failed; it will be sent again", "webhook", webhook, "error", err)
	}
}

func (p *Provider) send(ctx context.Context, webhook int64) error {
	w := Webhook{ID: webhook}
	if err := p.pool.QueryRow(ctx, `SELECT charge, order_id, cents FROM payment_provider.webhooks JOIN payment_provider.charges USING (charge)
		WHERE webhook = $1`, webhook).Scan(&w.Charge, &w.Order, &w.Cents); err != nil {
		return err
	}
	w.Receipt = fmt.Sprintf("receipt-%d", webhook)
	body, err := json.Marshal(w)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, p.cfg.Webhook, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(SignatureHeader, Sign(p.cfg.Secret, body))
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("the receiver returned status %d", response.StatusCode)
	}
	return nil
}

// Untold returns the number of webhooks that are still to be delivered.
func (p *Provider) Untold(ctx context.Context) (n int, err error) {
	err = p.pool.QueryRow(ctx, "SELECT count(*) FROM payment_provider.webhooks WHERE copies > 0").Scan(&n)
	return n, err
}
