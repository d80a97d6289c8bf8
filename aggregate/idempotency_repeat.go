package aggregate

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
)

// duplicateError returns [ErrDuplicate] for the repeat of a success in a caller's transaction, and otherwise nil.
func (c *command) duplicateError(ctx context.Context, receipt Receipt) error {
	if receipt.Repeated && keydetail.MustRollBack(ctx) {
		return fmt.Errorf("aggregate: %s: %w", c.operation, ErrDuplicate)
	}
	return nil
}

// restoreVariables runs the function of a duplicate on the states that the first call saw, and stores nothing. The
// variables that the function sets then have their first values, although it was skipped or has run on a later state.
//
// That costs a replay, so it is done only for a handler, whose answer Daybook promises to repeat.
func (c *command) restoreVariables(ctx context.Context, first Receipt) error {
	h := keydetail.HandlerFrom(ctx)
	if inHandler := h.Detail != nil || h.Attempt != nil || c.inRequest; h.Pure || !inHandler {
		return nil
	}
	c.config.expectedVersion = nil // the first call has met its own
	w := c.workBefore(ctx, first)
	_ = c.decideAgain(w) // the stored outcome counts, even if the function has changed since
	if w.failed != nil && (IsTransient(w.failed) || ctx.Err() != nil) {
		return wrapStoreError(c.operation, fmt.Errorf("the command has taken effect, but its result cannot be read: %w", w.failed))
	}
	return nil
}

// workBefore returns a unit of work that sees the states on which an earlier command has decided.
func (c *command) workBefore(ctx context.Context, earlier Receipt) *Work {
	w := &Work{
		ctx: ctx, store: c.store, abilities: c.abilities, tenant: c.tenant, operation: c.operation, members: map[eventstore.StreamID]*member{},
		resumePoints: map[eventstore.StreamID]resumePoint{}, pinned: map[eventstore.StreamID]eventstore.Version{},
	}
	for stream, events := range earlier.events {
		w.pinned[stream] = earlier.Versions[tenancy.Short(c.tenant, stream)] - eventstore.Version(events)
	}
	return w
}
