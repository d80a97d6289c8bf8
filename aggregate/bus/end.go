package bus

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// End cancels a command permanently by storing it as expired under its idempotency key. Call it before reporting to a
// sender that a command failed: a command that this bus cannot execute may still have taken effect in another process.
// End calls no handler, so it also works if the type is unknown, the data is unreadable or the sender is forbidden.
// Pass the command as it was stored, with its Data and its ID or key, and without a Payload.
//
// The error gives the outcome:
//
//   - [ErrExpired]: the command has expired, in this call or earlier, and was not executed.
//   - nil: the command already had another outcome.
//   - Any other error: End failed.
//
// The outcome is final if Reply.Settled is set. If the type is declared [WithoutKey], End stores nothing and returns
// ErrExpired without Settled.
//
// The command passes through the middleware with an expired deadline. Its Payload is nil if it cannot be decoded.
// [Authorize], [Validate] and [Admit] let it through, but custom middleware may reject it. End is safe to call while
// any process executes the command: either the result or the expiry is stored, never both.
func (b internals) End(ctx context.Context, command Command) (reply Reply, err error) {
	c := command
	defer b.recoverPanic(ctx, &c, &err)
	if c.ID == uuid.Nil && c.Key == "" {
		return Reply{}, &InvalidCommandError{Type: c.Type, Err: errors.New("ID and Key are both empty: pass the command as it was dispatched")}
	}
	c.Metadata = c.Metadata.Merge(eventstore.MetadataFrom(ctx))
	c.fillKeyAndScope()
	route, known := b.routes.Load().byName[c.Type]
	if !known {
		route = unknownRoute
	}
	if c.Data == nil {
		c.Data = []byte{}
	}
	if known {
		_ = route.tryDecodePayload(&c) // a command with undecodable data must still expire
	}
	if now := b.clock(); !c.pastDeadline(now) {
		c.Deadline = now
	}
	c.To = ""
	c.state = &dispatchState{bus: b.Bus, route: route, base: ctx, ending: true}
	return b.chain(c.withMetadata(ctx), &c)
}

func (r *route) tryDecodePayload(c *Command) (err error) {
	defer recoverDecodePanic(&err)
	return r.decodePayload(c)
}

// unknownRoute is the route that End uses for a type without a handler.
var unknownRoute = &route{codec: eventstore.Msgpack}

func (c *Command) isEnding() bool { return c.state != nil && c.state.ending }
