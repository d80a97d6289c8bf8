package inbox

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// Message is an event of the publishing store, or a message from outbox.Enqueue, which has no stream. Its position
// refers to the publisher's log, not to the log in the inbox's database.
type Message = eventstore.OutboxMessage

// Handler processes one message. Its writes through tx commit with the inbox's checkpoint. It runs again if the
// transaction is retried, so any effect outside tx may happen twice. The inbox commits tx: Commit and Rollback return
// an error, and Begin creates a savepoint.
//
// An error or panic blocks the message's partition key, while other keys continue. The handler must respect ctx, and
// must not leave tx idle for longer than Config.Lease.
//
// Decode with [eventstore.Catalog.DecodeAll] to apply upcasters; m.Type is the stored name. Return its error: after
// [eventstore.ErrNewerVersion] the inbox waits for a process with newer code, without a dead letter.
type Handler func(ctx context.Context, tx pgx.Tx, m Message) error

// Attempt returns the number of the handler's current attempt at its message, starting at 1. It includes the attempts
// before a redrive.
func Attempt(ctx context.Context) int { return consumer.Attempt(ctx) }

// Inbox reports on a consumer of a topic, which App.Inbox has registered. Any number of processes may run the same inbox.
// Only the process that holds the lease subscribes, and the others stand by. An Inbox is safe for concurrent use.
type Inbox struct {
	//lint:ignore U1000 inner.Of reads it.
	workerPart
}

type workerPart = inner.Part[worker]

type worker interface {
	Stats() Stats
	Lag() Lag
	Health(context.Context) eventstore.Health
}

// Stats returns the current counts.
func (in *Inbox) Stats() Stats { return (*inner.Of(in)).Stats() }

// Lag returns the lag as this process has observed it. A standby process has no measurements.
func (in *Inbox) Lag() Lag { return (*inner.Of(in)).Lag() }

// Health reports the inbox's state in this process, without querying the database or broker. The inbox is not ready
// while either is unavailable, after it has stopped, or while a gap has lasted for Config.GapAfter.
//
// With blocked keys it is ready in the state "degraded", and the reason counts them. A key that is blocked at the
// publisher's relay counts as draining. The reason also lists abandoned handlers that are still running.
func (in *Inbox) Health(ctx context.Context) eventstore.Health { return (*inner.Of(in)).Health(ctx) }
