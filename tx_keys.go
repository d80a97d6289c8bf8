package daybook

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/origin"
)

// A key guards a caller's transaction even if one attempt sends its command and the other queues it. The first stores an
// outcome and the second an operation, so each looks for the other's row while it holds the key's lock.

// refuseIfQueued is middleware that fails a command in a caller's transaction while its key waits in the queue.
func (a *App) refuseIfQueued(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		reply, err := next(ctx, c)
		if err != nil || reply.Repeated || !keydetail.MustRollBack(ctx) || c.Key == c.ID.String() {
			return reply, err
		}
		store, err := a.openStore(ctx)
		if err != nil {
			return bus.Reply{}, err
		}
		queued, err := a.queue.Unfinished(ctx, store.CallerTx(), c.ID)
		if queued {
			err = fmt.Errorf("%w: %w", eventstore.ErrBusy, &eventstore.InProgressError{Scope: c.Scope, Key: c.Key})
		}
		if err != nil {
			return bus.Reply{}, err
		}
		return reply, nil
	}
}

// wasSent reports whether the key of a command that is to be queued in a caller's transaction has an outcome.
func (a *App) wasSent(ctx context.Context, c bus.Command) (bool, error) {
	if !keydetail.MustRollBack(ctx) {
		return false, nil
	}
	place := origin.Place{Store: a.store, Scope: c.Scope, Tenant: c.Metadata.Tenant}
	if err := place.Lock(ctx, c.Key); err != nil {
		return false, err
	}
	return place.Holds(ctx, c.Key)
}
