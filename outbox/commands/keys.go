package commands

import (
	"context"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// dispatchWithKey dispatches a command with its idempotency key in the context. The handler's events are therefore
// stored under the key even if the bus lacks bus.Idempotent.
//
// That middleware sets the same key itself, and also ensures that a command that finished without an effect never has
// one. If a handler uses the key set here, the middleware is missing, which is logged and reported by Health.
func (d *Dispatcher) dispatchWithKey(ctx context.Context, c bus.Command) (bus.Reply, error) {
	request := append(append([]byte(c.Type), 0), c.Data...)
	ctx = aggregate.ContextWithIdempotencyKey(ctx, wire.KeyOf(c), aggregate.InScope(wire.ScopeOf(c)), aggregate.ForRequest(request))
	reply, err := d.bus.Dispatch(ctx, c)
	if aggregate.KeyUsed(ctx) && !d.lacksIdempotent.Swap(true) {
		d.log.Error("dispatcher: the bus is misconfigured", "reason", noIdempotent)
	}
	return reply, err
}
