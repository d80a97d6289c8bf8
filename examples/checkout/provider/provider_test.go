package provider_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

const (
	secret = "s3cret"
	// clientTimeout is long enough that every response arrives.
	clientTimeout = 30 * time.Second
)

// fixture runs a provider, and a fake shop that records its webhooks.
type fixture struct {
	*provider.Provider
	client *provider.Client
	url    string

	mu          sync.Mutex
	seen        map[string][]provider.Webhook // by charge
	received    chan struct{}
	unavailable bool // the shop answers webhooks with status 503
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{seen: map[string][]provider.Webhook{}, received: make(chan struct{}, 1000)}
	shop := httptest.NewServer(http.HandlerFunc(w.receiveWebhook))
	t.Cleanup(shop.Close)
	var err error
	w.Provider, err = provider.Open(t.Context(), exampletest.EmptyDatabase(t), provider.Config{Webhook: shop.URL, Secret: secret, Seed: 1})
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(w.Handler())
	t.Cleanup(server.Close)
	w.url, w.client = server.URL, provider.NewClient(server.URL, clientTimeout)
	t.Cleanup(w.client.Close)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return w
}

func (w *fixture) receiveWebhook(rw http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	var hook provider.Webhook
	if err != nil || !provider.Verify(secret, body, r.Header.Get(provider.SignatureHeader)) || json.Unmarshal(body, &hook) != nil {
		rw.WriteHeader(http.StatusBadRequest)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unavailable {
		rw.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	w.seen[hook.Charge] = append(w.seen[hook.Charge], hook)
	w.received <- struct{}{}
}

// waitForWebhooks waits until the provider has delivered all webhooks, and checks that n of them were for charge.
func (w *fixture) waitForWebhooks(t *testing.T, charge string, n int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), clientTimeout)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		left, err := w.Untold(ctx)
		w.mu.Lock()
		seen := w.seen[charge]
		w.mu.Unlock()
		if err != nil {
			t.Fatalf("received %d of %d webhooks: %v", len(seen), n, err)
		}
		if left == 0 {
			if len(seen) != n {
				t.Fatalf("charge %s: got webhooks %+v, want %d", charge, seen, n)
			}
			return
		}
		select {
		case <-tick.C:
		case <-w.received:
		}
	}
}

// orderWithPercentile returns an order ID whose percentile is in [from, to).
func orderWithPercentile(t *testing.T, from, to uint64) string {
	t.Helper()
	for i := range 10_000 {
		name := fmt.Sprint("order-", i)
		if c := provider.Percentile(name, 1); c >= from && c < to {
			return name
		}
	}
	t.Fatal("no order has a percentile in the range")
	return ""
}

func charge(order, card string) provider.Charge {
	return provider.Charge{Order: order, Account: "ann", Card: card, Cents: 500}
}

// checkTotals checks the total cents that the provider has taken and refunded.
func (w *fixture) checkTotals(t *testing.T, taken, refunded int64) {
	t.Helper()
	bookings, err := w.Bookings(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bookings {
		taken -= b.Cents
		refunded -= b.Refunded
	}
	if taken != 0 || refunded != 0 {
		t.Errorf("bookings lack %d cents taken and %d cents refunded: %+v", taken, refunded, bookings)
	}
}

func TestChargedOncePerKey(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	name := orderWithPercentile(t, 60, 100)
	for range 3 {
		if err := w.client.Take(t.Context(), "k1", charge(name, "visa")); err != nil {
			t.Fatal(err)
		}
	}
	w.waitForWebhooks(t, "k1", 1)
	if hook := w.seen["k1"][0]; hook.Order != name || hook.Cents != 500 || hook.Receipt == "" {
		t.Errorf("got webhook %+v, want the order, 500 cents and a receipt", hook)
	}
	other := charge(name, "visa")
	other.Cents++
	var status *provider.StatusError
	if err := w.client.Take(t.Context(), "k1", other); !errors.As(err, &status) || status.Status != http.StatusUnprocessableEntity {
		t.Errorf("key reused for another charge: got %v, want status 422", err)
	}
	w.checkTotals(t, 500, 0)
}

func TestRefundedOncePerCharge(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	name := orderWithPercentile(t, 60, 100)
	for _, key := range []string{"k1", "k2"} {
		if err := w.client.Take(t.Context(), key, charge(name, "visa")); err != nil {
			t.Fatal(err)
		}
	}
	for _, key := range []string{"undo:k1", "undo:k1", "again"} {
		if refund, err := w.client.Refund(t.Context(), key, "k1"); refund != (provider.Refund{Charge: "k1", Cents: 500}) || err != nil {
			t.Errorf("key %s: got %+v, %v; want 500 cents", key, refund, err)
		}
	}
	var status *provider.StatusError
	if _, err := w.client.Refund(t.Context(), "undo:k1", "k2"); !errors.As(err, &status) || status.Status != http.StatusUnprocessableEntity {
		t.Errorf("key reused for another refund: got %v, want status 422", err)
	}
	w.checkTotals(t, 1000, 500)
}

// A refund that arrives before its charge makes the charge void.
func TestRefundOfAnUnknownCharge(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for range 2 {
		if refund, err := w.client.Refund(t.Context(), "undo:k1", "k1"); refund != (provider.Refund{Charge: "k1"}) || err != nil {
			t.Fatalf("got %+v, %v; want a refund of 0 cents", refund, err)
		}
	}
	for range 2 {
		if err := w.client.Take(t.Context(), "k1", charge(orderWithPercentile(t, 60, 100), "visa")); statusOf(err) != http.StatusConflict {
			t.Errorf("charge after its refund: got %v, want status 409", err)
		}
	}
	w.waitForWebhooks(t, "k1", 0)
	w.checkTotals(t, 0, 0)
}

func TestDeclinedAndBusy(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for range 2 {
		if err := w.client.Take(t.Context(), "d", charge("x", provider.CardDeclined)); statusOf(err) != http.StatusPaymentRequired {
			t.Errorf("declined card: got %v, want status 402", err)
		}
	}
	retried, refunded := charge(orderWithPercentile(t, 0, 5), "visa"), charge(orderWithPercentile(t, 5, 10), "visa")
	err := w.client.Take(t.Context(), "b1", retried)
	if e, ok := errors.AsType[*provider.StatusError](err); !ok || e.RetryAfter != time.Second || e.Final {
		t.Errorf("first charge: got %#v, want a request to retry after a second", err)
	}
	for range 2 {
		if err := w.client.Take(t.Context(), "b1", retried); err != nil {
			t.Errorf("retry with the same key: %v", err)
		}
	}
	if err := w.client.Take(t.Context(), "b2", refunded); statusOf(err) != http.StatusServiceUnavailable {
		t.Errorf("first charge: got %v, want status 503", err)
	}
	for _, key := range []string{"d", "b2"} {
		if refund, err := w.client.Refund(t.Context(), "undo:"+key, key); refund.Cents != 0 || err != nil {
			t.Errorf("refund of %s: got %+v, %v; want 0 cents", key, refund, err)
		}
	}
	if err := w.client.Take(t.Context(), "b2", refunded); statusOf(err) != http.StatusConflict {
		t.Errorf("retry after the refund: got %v, want status 409", err)
	}
	w.waitForWebhooks(t, "b1", 2) // the script for this percentile sends two copies
	w.checkTotals(t, 500, 0)
}

func TestWebhooks(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		from, to uint64
		copies   int
	}{"twice": {10, 25, 2}, "before the answer": {25, 40, 1}, "late": {40, 50, 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			if err := w.client.Take(t.Context(), "k1", charge(orderWithPercentile(t, c.from, c.to), "visa")); err != nil {
				t.Fatal(err)
			}
			if seen := len(w.received); c.from == 25 && seen != 1 {
				t.Errorf("got %d webhooks before the response, want 1", seen)
			}
			w.waitForWebhooks(t, "k1", c.copies)
		})
	}
}

// A webhook is sent again until the shop acknowledges it.
func TestWebhookIsRetried(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.unavailable = true
	if err := w.client.Take(t.Context(), "k1", charge(orderWithPercentile(t, 25, 40), "visa")); err != nil {
		t.Fatal(err)
	}
	if left, err := w.Untold(t.Context()); left != 1 || err != nil {
		t.Errorf("got %d pending webhooks, %v; want 1", left, err)
	}
	w.mu.Lock()
	w.unavailable = false
	w.mu.Unlock()
	w.waitForWebhooks(t, "k1", 1)
}

// A client that times out does not learn the outcome of its charge. A retry returns the outcome, unless the card is
// silent.
func TestNoAnswer(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	shortTimeoutClient := provider.NewClient(w.url, 50*time.Millisecond)
	t.Cleanup(shortTimeoutClient.Close)
	held := charge(orderWithPercentile(t, 50, 52), "visa")
	var status *provider.StatusError
	if err := shortTimeoutClient.Take(t.Context(), "held", held); err == nil || errors.As(err, &status) {
		t.Errorf("first request: got %v, want a timeout", err)
	}
	// On a busy machine the first request may not have arrived. This one then gets the simulated timeout.
	if err := w.client.Take(t.Context(), "held", held); err != nil && statusOf(err) != http.StatusGatewayTimeout {
		t.Errorf("retry: got %v, want success or status 504", err)
	}
	w.waitForWebhooks(t, "held", 1)

	for i, silent := range []provider.Charge{charge(orderWithParity(t, 0), provider.CardSilent), charge(orderWithParity(t, 1), provider.CardSilent)} {
		key := fmt.Sprint("silent", i)
		// Store the charge directly, because a request that times out may never arrive.
		_, err := provider.Book(w.Provider, t.Context(), key, silent)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if err := shortTimeoutClient.Take(t.Context(), key, silent); err == nil || errors.As(err, &status) {
				t.Errorf("silent card: got %v, want a timeout", err)
			}
		}
		w.waitForWebhooks(t, key, 0)
		refund, err := w.client.Refund(t.Context(), "undo:"+key, key)
		if want := int64(500 * i); refund.Cents != want || err != nil {
			t.Errorf("refund of %s: got %+v, %v; want %d cents", key, refund, err, want)
		}
		w.waitForWebhooks(t, key, i) // the refund releases the webhook if money was taken
	}
	w.checkTotals(t, 1000, 500)
}

// orderWithParity returns an order ID whose percentile is even (0) or odd (1).
func orderWithParity(t *testing.T, parity uint64) string {
	t.Helper()
	for i := range 1000 {
		if name := fmt.Sprint("silent-", i); provider.Percentile(name, 1)%2 == parity {
			return name
		}
	}
	t.Fatal("no order has a percentile with that parity")
	return ""
}

// When a charge races with its refund, either the money is refunded or it is never taken.
func TestConcurrentChargeAndRefund(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	name := orderWithPercentile(t, 60, 100)
	var wg sync.WaitGroup
	for i := range 20 {
		key := fmt.Sprint("k", i)
		wg.Go(func() {
			if err := w.client.Take(t.Context(), key, charge(name, "visa")); err != nil && statusOf(err) != http.StatusConflict {
				t.Error(err)
			}
		})
		wg.Go(func() {
			if _, err := w.client.Refund(t.Context(), "undo:"+key, key); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	bookings, err := w.Bookings(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range bookings {
		if b.Cents != b.Refunded {
			t.Errorf("%+v was not refunded", b)
		}
	}
	t.Logf("%d of 20 charges arrived before their refund", len(bookings))
}

func TestRequestsAreChecked(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	var status *provider.StatusError
	for name, err := range map[string]error{
		"no key":    w.client.Take(t.Context(), "", charge("x", "visa")),
		"no order":  w.client.Take(t.Context(), "k", charge("", "visa")),
		"no charge": errorOf(w.client.Refund(t.Context(), "k", "")),
	} {
		if !errors.As(err, &status) || status.Status != http.StatusBadRequest || status.Reason == "" {
			t.Errorf("%s: got %v, want status 400 with a reason", name, err)
		}
	}
}

// statusOf returns the HTTP status of the provider's error, or 0.
func statusOf(err error) int {
	if e, ok := errors.AsType[*provider.StatusError](err); ok {
		return e.Status
	}
	return 0
}

func errorOf[T any](_ T, err error) error { return err }

func TestSignature(t *testing.T) {
	t.Parallel()
	body := []byte(`{"charge":"k1"}`)
	if s := provider.Sign(secret, body); !provider.Verify(secret, body, s) || provider.Verify("other", body, s) || provider.Verify(secret, body[1:], s) {
		t.Errorf("signature %s must verify with its own secret and body, and with no others", s)
	}
}
