package commands

import (
	"context"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// dispatchWithKey returns a function that dispatches a command with its idempotency key in the context. The handler's
// events are therefore stored under the key even if the bus lacks bus.Idempotent.
//
// That middleware sets the same key itself, and also ensures that a command that finished without an effect never has
// one. If a handler uses the key set here, the middleware is missing, and onMissingMiddleware is called.
func dispatchWithKey(b *bus.Bus, onMissingMiddleware func()) func(context.Context, bus.Command) (bus.Reply, error) {
	return func(ctx context.Context, c bus.Command) (bus.Reply, error) {
		request := append(append([]byte(c.Type), 0), c.Data...)
		ctx = aggregate.ContextWithIdempotencyKey(ctx, keyOf(c), aggregate.InScope(scopeOf(c)), aggregate.ForRequest(request))
		reply, err := b.Dispatch(ctx, c)
		if aggregate.KeyUsed(ctx) {
			onMissingMiddleware()
		}
		return reply, err
	}
}
