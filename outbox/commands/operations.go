package commands

import (
	"context"
	"iter"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// Queue stores commands for the dispatcher and reports their status. App.Queue returns it. It implements
// [bus.Operations], is safe for concurrent use, and needs no closing.
type Queue struct {
	//lint:ignore U1000 package keydetail calls its promoted methods
	repeatReader
	//lint:ignore U1000 inner.Of reads it.
	queuePart
}

type (
	repeatReader = keydetail.RepeatReader
	queuePart    = inner.Part[bus.Operations]
)

var _ keydetail.RepeatQueue = (*Queue)(nil)

// Enqueue stores a command and its operation, in state accepted, and commits them. It returns the
// operation's ID. Create the command with [bus.Bus.Prepare]. A command with a key from [bus.WithKey] gets its ID from
// its scope and key, and any other command keeps its own. An invalid command causes an [*eventstore.InvalidError].
//
// A new command costs one round trip, or two if the server has synchronous standbys. Concurrent calls share a commit,
// but each has its own result. They share none if the pool has a PrepareConn or BeforeAcquire hook.
//
// Enqueue is idempotent for as long as the operation is retained. If the same ID, or the same scope and key, was
// enqueued before, it stores nothing and returns the first ID. If that command had a different type or data, it returns
// an [*eventstore.ReusedKeyError]. A failed call is therefore safe to retry, provided that the command has an ID or a
// key. After [eventstore.ErrUnconfirmed], the command may or may not be stored.
//
// In a store with tenants, the command's tenant must be served, and must be that of ctx if ctx has one. An ID from
// [bus.WithID] is then unique only within the tenant, so the operation and the reply get an ID that is derived from it.
//
// A deadline of ctx limits this call, not the command.
func (q *Queue) Enqueue(ctx context.Context, c bus.Command) (uuid.UUID, error) {
	return (*inner.Of(q)).Enqueue(ctx, c)
}

// Operation returns the current status of an operation. It returns a [*bus.NoOperationError] if the operation does not
// exist, was removed after Config.KeepOperations, or belongs to another scope or tenant. A command that the function
// [Enqueue] stored without a caller's key has no operation until it finishes or waits for a retry.
func (q *Queue) Operation(ctx context.Context, scope string, id uuid.UUID) (bus.Operation, error) {
	return (*inner.Of(q)).Operation(ctx, scope, id)
}

// Watch yields the current status of an operation and then each change, and stops when the operation finishes. Rapid
// changes may be merged.
//
// Watch holds no connection. It reads the operation whenever a dispatcher in this process changes it, and otherwise
// polls: ten times a second just after a change, slowing to once a second.
//
// The sequence ends after an error. The error is that of ctx, a [*bus.NoOperationError] as for [Queue.Operation], or a
// database error. An unavailable database is retried for 30 s.
func (q *Queue) Watch(ctx context.Context, scope string, id uuid.UUID) iter.Seq2[bus.Operation, error] {
	return (*inner.Of(q)).Watch(ctx, scope, id)
}
