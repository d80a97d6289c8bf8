package bus

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
)

// Retry returns middleware that retries a command after a conflict or a busy database; see [eventstore.IsRetryable]. It
// also retries after [eventstore.ErrUnconfirmed], but only if [Idempotent] follows it in the chain. Without an
// idempotency key, the command might take effect twice.
//
// Repositories have their own, faster retries. Retry is for handlers that use no repository, and for contention that
// outlasts the repository's retries. The limits multiply: each run gets all of the repository's attempts.
func Retry(policy aggregate.Retry) Middleware {
	policy = policy.WithDefaults()
	return func(next Handler) Handler {
		return func(ctx context.Context, c *Command) (Reply, error) {
			for attempt := 1; ; attempt++ {
				reply, err := next(ctx, c)
				if err == nil || reply.Refused || !shouldRetry(c, err) || attempt > policy.Retries {
					return reply, err
				}
				if waitErr := policy.Wait(ctx, attempt); waitErr != nil {
					return reply, fmt.Errorf("bus: command %s: %w after %d runs; last error: %w", commandLabel(c.Type, c.ID), waitErr, attempt, err)
				}
			}
		}
	}
}

func shouldRetry(c *Command, err error) bool {
	if errors.Is(err, eventstore.ErrUnconfirmed) {
		return c.state != nil && c.state.keyed
	}
	return eventstore.IsRetryable(err)
}
