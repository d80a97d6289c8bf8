package dispatch

import (
	"context"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

var aggregates = inner.Of(new(aggregate.Work))

// dispatchWithKey dispatches a command with its idempotency key, its identity and its fence in the context.
func (d *Dispatcher) dispatchWithKey(ctx context.Context, c bus.Command, fence keydetail.Fence) (bus.Reply, error) {
	request := append(append([]byte(c.Type), 0), c.Data...)
	ctx = aggregates.ContextWithIdempotencyKey(ctx, wire.KeyOf(c), aggregate.InScope(wire.ScopeOf(c)), aggregate.ForRequest(request))
	var effect refusals.Effect
	ctx = keydetail.WithQueued(ctx, keydetail.Queued{Type: c.Type, Identity: d.identityOf(c), Effect: &effect}, fence)
	reply, err := d.bus.Dispatch(ctx, c)
	return reply, withEffect(reply, err, effect)
}

// identityOf returns the text from which the writes of c's handler derive their keys. It is equal for the commands that
// a saga sends for the same work. The keys are stored, so it must not change.
func (d *Dispatcher) identityOf(c bus.Command) string {
	switch {
	case c.Undoes != uuid.Nil && inner.Of(d.bus).RouteInfo(c.Type).Call:
		return "undo call " + c.Target
	case inner.Of(d.bus).RouteInfo(c.Type).Call:
		return "call " + c.Target
	case c.Undoes != uuid.Nil && strings.HasPrefix(c.Scope, sagaScope("")):
		return "undo " + c.Undoes.String() + " " + c.Type
	}
	return "command " + wire.ScopeOf(c) + "\x00" + wire.KeyOf(c)
}
