package provider

import (
	"context"
	"errors"
	"net/http"
)

// ErrVoid means that the charge's refund arrived first, so the provider took no money.
var ErrVoid = errors.New("provider: the charge was refunded before it arrived")

// Answer is the provider's immediate response to [Client.Charge].
type Answer string

// The answers to a charge.
const (
	Pending  Answer = "pending"  // accepted; a webhook reports when the money is taken
	Declined Answer = "declined" // refused permanently
	Busy     Answer = "busy"     // not attempted; retry later
)

// Charge is [Client.Take] with the expected responses as an [Answer], or as [ErrVoid].
//
// Deprecated: Use [Client.Take], whose errors say whether and when to retry.
func (c *Client) Charge(ctx context.Context, key string, charge Charge) (Answer, error) {
	err := c.Take(ctx, key, charge)
	if err == nil {
		return Pending, nil
	}
	if e, ok := errors.AsType[*StatusError](err); ok {
		switch e.Status {
		case http.StatusPaymentRequired:
			return Declined, nil
		case http.StatusServiceUnavailable:
			return Busy, nil
		case http.StatusConflict:
			return "", ErrVoid
		}
	}
	return "", err
}
