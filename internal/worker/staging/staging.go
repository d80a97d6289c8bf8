// Package staging defines what a saga needs from the bus and the store to execute commands in its own transaction. See
// package stage for the path of one such command.
package staging

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/store/inlining"
)

// Executor executes staged commands.
type Executor struct {
	// Store is nil if appends cannot share a transaction.
	Store
	// Route describes a command type.
	Route func(commandType string) stage.Info
	// Dispatch passes a command to the bus, as a dispatcher would.
	Dispatch func(ctx context.Context, c Command)
	// ReadBack is nil if the outbox cannot pass commands to a dispatcher.
	ReadBack ReadBack
}

// Outbox is the outbox of a store in which sagas can execute commands.
type Outbox interface {
	// Staging returns nil if appends cannot share a transaction.
	Staging() Store
	ReadBack(topic string) ReadBack
}

// ReadBack adds to b a read of the messages with the given IDs, which earlier statements of its transaction enqueue. Call
// passOn after the commit. If it reports true, the readers of this process have the messages without a query, and all
// readers were woken. passOn is nil if nothing was added to b.
type ReadBack func(b *pgx.Batch, ids []uuid.UUID) (passOn func() bool)

// Command is an encoded command of a saga.
type Command struct {
	ID                              uuid.UUID
	Saga, Type, Target, ContentType string
	Data                            []byte
	Metadata                        eventstore.Metadata
}

// Store appends the events of staged commands.
type Store interface {
	// Accepts reports whether a repository's store is this store.
	Accepts(store any) bool
	// Queue adds the appends of each round to b, and returns a function that gives their results after b was sent. Each
	// append has events, and is accepted or rejected as a whole. None waits for a locked stream.
	Queue(ctx context.Context, b *pgx.Batch, rounds [][][]eventstore.Write) func() Results
	// Fold applies the events of [Result.Unfolded] to the inline views, and must precede their commit. Its arguments and
	// results are those of [inlining.Fold].
	Fold(ctx context.Context, tx pgx.Tx, demand inlining.Demand, appends [][]eventstore.RecordedEvent) (rows int, err error)
}

// Unfolded has the events of the writes that inline views select, in log order.
type Unfolded struct {
	Demand inlining.Demand
	Events []eventstore.RecordedEvent
}

// Add adds later events.
func (u *Unfolded) Add(demand inlining.Demand, events []eventstore.RecordedEvent) {
	u.Demand.Add(demand)
	u.Events = append(u.Events, events...)
}

// Results is the result of [Store.Queue].
type Results struct {
	Rounds []Result
	// Committed must be called after the commit, and only if that has kept the appends. It passes their events to the
	// readers of the log.
	Committed func()
}

// Result is the result of one round.
type Result struct {
	// AppendResult covers the accepted appends.
	eventstore.AppendResult
	// Accepted has an element for each append.
	Accepted []bool
	Unfolded Unfolded
}
