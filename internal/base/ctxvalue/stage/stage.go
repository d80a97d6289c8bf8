// Package stage lets a saga store the events of an aggregate command in the saga's own transaction.
//
// A staged command passes through the bus like any other, and its aggregate decides on it. The repository then hands the
// events to the saga instead of appending them, and waits until the saga's transaction has ended. The stage travels in
// the context, because the bus and its middleware lie between the saga and the repository.
package stage

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
)

// ErrDeferred is the result of a staged command that the saga's transaction did not store. It is no failure: a
// dispatcher executes the command later, if the saga sends it at all. It matches [context.Canceled].
var ErrDeferred = fmt.Errorf("the command is left to a dispatcher: %w", context.Canceled)

// Command connects one staged command to its saga.
type Command struct {
	ID uuid.UUID
	// Accepts reports whether a repository's store is the one that the saga appends to.
	Accepts func(store any) bool
	// Previous returns the state that the latest command on a stream has passed to Append, or nil. The events of that
	// command are not in the store yet.
	Previous func(eventstore.StreamID) any
	// Append hands over the events, and waits until they are committed. It returns ErrDeferred, or
	// [eventstore.ErrUnconfirmed] if the transaction failed with the events in it. states has an element for each write.
	// result is the result that the command declares, or nil.
	Append func(writes []eventstore.Write, states []any, result any) (eventstore.AppendResult, error)
	// Stored is set before Append returns a success.
	Stored atomic.Bool
}

type (
	offeredKey struct{}
	activeKey  struct{}
)

// Offer returns the context in which the saga dispatches c.
func Offer(ctx context.Context, c *Command) context.Context {
	return context.WithValue(ctx, offeredKey{}, c)
}

// Offered returns the stage of the command with the given ID, or nil. Other commands that middleware sends with the same
// context are not staged.
func Offered(ctx context.Context, id uuid.UUID) *Command {
	if c, ok := ctx.Value(offeredKey{}).(*Command); ok && c.ID == id {
		return c
	}
	return nil
}

// Activate returns the context for the repository call that executes c.
func Activate(ctx context.Context, c *Command) context.Context {
	return context.WithValue(ctx, activeKey{}, c)
}

// Active returns the command that was passed to [Activate], or nil.
func Active(ctx context.Context) *Command {
	c, _ := ctx.Value(activeKey{}).(*Command)
	return c
}
