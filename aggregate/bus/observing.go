package bus

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/internal/command/conduct"
)

// Observing declares that m only observes commands, as middleware for metrics, traces or logs does. Sagas then keep their
// local steps, and a command without an idempotency key stores no outcome.
//
// m must call the next handler once, must not dispatch the command again, and must hold no lock or quota meanwhile.
// After a success, a second call of the next handler fails if it could repeat the command's events.
//
// m also sees a saga's attempt at a local step. If the saga does not store that attempt, the next handler returns an
// error that matches [context.Canceled]. The command may then arrive again with the same ID, or never.
func Observing(m Middleware) Middleware {
	requireArg(m != nil, "observing", "the middleware is nil: pass the one that only observes")
	return conduct.Declare(conduct.Inert, func(next Handler) Handler { return m(refuseRepeats(next)) })
}

// refuseRepeats keeps a wrong declaration from executing a command twice.
func refuseRepeats(next Handler) Handler {
	return func(ctx context.Context, c *Command) (Reply, error) {
		state := c.state
		if state == nil || state.bus.sharesKeys {
			return next(ctx, c)
		}
		if state.succeeded {
			return Reply{}, fmt.Errorf("bus: command %q has succeeded, and middleware has called its handler again: "+
				"call the handler once, or remove bus.Observing", c.Type)
		}
		reply, err := next(ctx, c)
		state.succeeded = state.succeeded || err == nil
		return reply, err
	}
}
