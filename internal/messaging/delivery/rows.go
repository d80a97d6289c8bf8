package delivery

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// Rows gives relays and subscriptions access to the outbox of a store. *postgres.Outbox implements it. Call
// store.Outbox() once for each relay and each subscription.
//
// Its methods are safe for concurrent use.
type Rows interface {
	// ReadPage returns the messages that q selects, and the position up to which the page is complete. A page may be
	// empty although more messages follow, so continue from its Through until that stops advancing. A position beyond
	// the end of the log yields an error that matches [eventstore.ErrHistory].
	ReadPage(ctx context.Context, q protocol.OutboxQuery) (protocol.OutboxPage, error)
	// Wait returns nil when there may be messages after a position, or when it is time to poll. It returns the error of
	// ctx if ctx ends first.
	Wait(ctx context.Context, after eventstore.Position) error
	// SafeHead returns the position at or below which no more messages can appear.
	SafeHead(ctx context.Context) (eventstore.Position, error)
	// Clean removes the messages that the relay has published and all subscribers have processed. It does not wait for
	// a subscriber that is behind by more than retention, but marks that subscriber as lost. Several processes may call
	// it at once.
	Clean(ctx context.Context, retention time.Duration) (protocol.CleanReport, error)
	// Highest returns the highest position that this process knows to be committed, without a query. SafeHead refreshes
	// it.
	Highest() eventstore.Position
	// TimelineStart returns where the log resumed after its latest failover, or zero, without a query. Up to that position
	// only the outbox can be trusted: the broker may still hold messages of lost commits.
	TimelineStart() eventstore.Position
	// Epoch returns the epoch that the store had when it was opened.
	Epoch() uuid.UUID
	// Epochs reads the store's current and earlier epochs from the database.
	Epochs(ctx context.Context) (current uuid.UUID, earlier []uuid.UUID, err error)
	// Partitions returns the number of partitions, which are numbered from 0.
	Partitions() int
	// Schema returns the PostgreSQL schema of the store.
	Schema() string
}

// errFailover ends a relay's lease term after a database failover. The positions that the relay holds in memory may
// belong to messages that the failover lost.
var errFailover = errors.New("outbox: the database failed over: the relay resumes from its stored checkpoint")
