package bus

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

// withMetadata returns a context with the command's metadata, in which the command is the cause of further events.
func (c *Command) withMetadata(ctx context.Context) context.Context {
	m := c.Metadata
	m.CausationID = c.ID.String()
	if m.CorrelationID == "" {
		m.CorrelationID = m.CausationID
	}
	return eventstore.WithMetadata(ctx, m)
}

// handlerContext returns the context for c's handler. A nested command inherits neither the idempotency key nor the
// expected version of the outer command.
func handlerContext(ctx context.Context, c *Command) context.Context {
	_, nested := ctx.Value(commandKey{}).(*Command)
	switch {
	case c.Expected != nil:
		ctx = aggregate.ContextWithVersion(ctx, *c.Expected)
	case nested:
		ctx = aggregate.ContextWithVersion(ctx, eventstore.AnyVersion)
	}
	if !c.state.keyed && (nested || c.state.route.withoutKey) {
		ctx = aggregate.ContextWithIdempotencyKey(ctx, "")
	}
	ctx = keydetail.With(ctx, c.keyDetail, c.Target)
	return context.WithValue(c.withMetadata(ctx), commandKey{}, c)
}

// keyDetail returns the extra bytes that are compared when the sender's key is reused: the payload and the target,
// unless the key's request already covers them. It returns nil for a key that the handler derived itself, because
// different commands may share such a key on purpose.
func (c *Command) keyDetail(key keydetail.Key) []byte {
	if !key.Inherited && key.Name != c.Key {
		return nil
	}
	var detail []byte
	route := c.state.route
	if !key.HasRequest {
		encoded := *c
		if route.encodePayload(&encoded) != nil { // a local command need not be encodable
			return nil
		}
		detail = requestOf(&encoded)
	}
	// The target is already covered if it comes from the payload or is the aggregate's stream. A command whose key is
	// its ID omits the target, so that a dispatcher of an earlier release recognizes the request.
	if c.Target != "" && route.payloadAddress == nil && route.stream == nil && key.Name != c.ID.String() {
		detail = append(detail, keydetail.Target(c.Target)...)
	}
	return detail
}

// withCancelOf returns a context that has the values of ctx and ends when base ends.
func withCancelOf(ctx, base context.Context) (context.Context, context.CancelFunc) {
	merged, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(base, func() { cancel(context.Cause(base)) })
	return merged, func() { stop(); cancel(nil) }
}

func notStartedError(c *Command, cause error) error {
	return fmt.Errorf("bus: command %s did not start: %w", commandLabel(c.Type, c.ID), cause)
}
