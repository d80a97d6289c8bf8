package provider

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"
)

// StatusError is the response to a request that failed. With status 500 or above, the outcome of the request is unknown.
type StatusError struct {
	Status int
	Reason string
	// RetryAfter is the delay that the provider asks for before a retry, or zero.
	RetryAfter time.Duration
	// Final reports whether repeating the request cannot help.
	Final bool
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("provider: status %d: %s", e.Status, e.Reason)
}

// Client calls a provider over HTTP. It is safe for concurrent use.
type Client struct {
	url  string
	http *http.Client
}

// NewClient returns a client for the provider at url. Each request fails after timeout.
func NewClient(url string, timeout time.Duration) *Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = 64 // the default of 2 makes a new connection for nearly every request
	return &Client{url: url, http: &http.Client{Timeout: timeout, Transport: transport}}
}

// Close closes the idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Take requests a charge with an idempotency key. If the provider accepts it, a webhook reports when the money is taken.
// After a [*StatusError] below 500, such as 402 for a declined card, the request took no money. After any other error
// the outcome is unknown: retry with the same key, or refund the charge.
func (c *Client) Take(ctx context.Context, key string, charge Charge) error {
	return c.post(ctx, "/charges", key, charge, &struct{}{})
}

// Refund refunds the charge whose idempotency key is charge; key is the refund's own idempotency key. If the provider
// has not received the charge yet, it refuses the charge later.
func (c *Client) Refund(ctx context.Context, key, charge string) (Refund, error) {
	var refund Refund
	err := c.post(ctx, "/refunds", key, refundRequest{Charge: charge}, &refund)
	return refund, err
}

func (c *Client) post(ctx context.Context, path, key string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(KeyHeader, key)
	response, err := c.http.Do(r)
	if err != nil {
		return fmt.Errorf("provider: %w", err)
	}
	defer response.Body.Close()
	if response.StatusCode/100 == 2 {
		return json.NewDecoder(response.Body).Decode(result)
	}
	var failure errorBody
	_ = json.NewDecoder(response.Body).Decode(&failure)            // the body is optional
	seconds, _ := strconv.Atoi(response.Header.Get("Retry-After")) // so is the header
	return &StatusError{
		Status: response.StatusCode, Reason: failure.Reason, RetryAfter: time.Duration(seconds) * time.Second, Final: failure.Final,
	}
}
