package commandhttp

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/validation"
	"github.com/daybook-go/daybook/internal/ctxvalue/keydetail"
)

// enqueueUnlessInvalid queues a command. invalid is the error of its validation, or nil. It does not count if the same
// command was queued or executed under its key, because queueing it again then leads to its first outcome.
func (a *API) enqueueUnlessInvalid(ctx context.Context, c bus.Command, invalid error) (uuid.UUID, error) {
	queue := a.cfg.Operations
	if invalid == nil {
		return queue.Enqueue(ctx, c)
	}
	repeat := c
	keydetail.SetInvalid(&repeat, invalid)
	// An application's own queue does not know the mark, so it sees the command only if it has an operation for the key.
	// Daybook's queue always sees it, because only Enqueue waits for an operation that is not committed yet.
	var err error
	if _, knowsMark := queue.(keydetail.RepeatQueue); !knowsMark {
		_, err = queue.Operation(ctx, c.Scope, keydetail.OperationID(c.Scope, c.Key))
	}
	if err == nil {
		id, err := queue.Enqueue(ctx, repeat)
		if !isAny(err, invalid, eventstore.ErrReusedKey) {
			return id, err
		}
	} else if !errors.Is(err, bus.ErrNoOperation) {
		return uuid.Nil, validation.AfterLookup(invalid, err)
	}
	if _, err := a.cfg.Bus.Dispatch(ctx, repeat); err != nil {
		return uuid.Nil, err
	}
	return queue.Enqueue(ctx, c)
}
