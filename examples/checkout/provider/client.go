package provider

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// ErrVoid means that the charge's refund arrived first, so the provider took no money.
var ErrVoid = errors.New("provider: the charge was refunded before it arrived")

// StatusError is an unexpected HTTP response. With status 500 or above, the outcome of the request is unknown.
type StatusError struct {
	Status int
	Reason string
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("provider: status %d: %s", e.Status, e.Reason)
}

// Answer is the provider's immediate response to a charge.
type Answer string

// The answers to a charge.
const (
	Pending  Answer = "pending"  // accepted; a webhook reports when the money is taken
	Declined Answer = "declined" // refused permanently
	Busy     Answer = "busy"     // not attempted; retry with a new key
)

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

// Charge requests a charge with an idempotency key. After [ErrVoid] or a [*StatusError] below 500, the request took no
// money. After any other error the outcome is unknown: retry with the same key, or refund the charge.
func (c *Client) Charge(ctx context.Context, key string, charge Charge) (Answer, error) {
	status, reason, err := c.post(ctx, "/charges", key, charge, nil)
	switch {
	case err != nil:
		return "", fmt.Errorf("provider: charge: %w", err)
	case status == http.StatusAccepted:
		return Pending, nil
	case status == http.StatusPaymentRequired:
		return Declined, nil
	case status == http.StatusServiceUnavailable:
		return Busy, nil
	case status == http.StatusConflict:
		return "", ErrVoid
	}
	return "", &StatusError{Status: status, Reason: reason}
}

// Refund refunds the charge whose idempotency key is charge; key is the refund's own idempotency key. If the provider
// has not received the charge yet, it refuses the charge later.
func (c *Client) Refund(ctx context.Context, key, charge string) (Refund, error) {
	var refund Refund
	status, reason, err := c.post(ctx, "/refunds", key, refundRequest{Charge: charge}, &refund)
	switch {
	case err != nil:
		return refund, fmt.Errorf("provider: refund: %w", err)
	case status != http.StatusOK:
		return refund, &StatusError{Status: status, Reason: reason}
	}
	return refund, nil
}

func (c *Client) post(ctx context.Context, path, key string, request, result any) (status int, reason string, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return 0, "", err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+path, bytes.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(KeyHeader, key)
	response, err := c.http.Do(r)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	if response.StatusCode/100 == 2 {
		if result == nil {
			return response.StatusCode, "", nil
		}
		return response.StatusCode, "", json.NewDecoder(response.Body).Decode(result)
	}
	var p errorBody
	_ = json.NewDecoder(response.Body).Decode(&p) // the reason is optional
	return response.StatusCode, p.Reason, nil
}
