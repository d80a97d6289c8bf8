package consumer

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/logscan"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Ref names a consumer: the schema of its store, its name and its version.
type Ref struct {
	Store   string
	Name    string
	Version int
}

func (r Ref) String() string { return registry.Ref(r).String() }

// Spec describes what a consumer reads and how it applies the events.
type Spec struct {
	Ref
	// Segment is the number of the worker's segment.
	Segment int
	// Segments is the number of segments. Above 1, the worker reads its source as a log and skips the partitions of
	// other segments.
	Segments int
	// Partitions is the number of partitions of the source. The default is that of the store.
	Partitions int
	Filter     eventstore.Filter
	// Select, if set, replaces Filter. It is called at the start of each lease term, so code that changes its result
	// must also fence the segment.
	Select  func() eventstore.Filter
	Applier Applier
	// Destination, if set, gives each event a span, unless the build is inactive; see [Spans].
	Destination instrument.Destination
	// FixedStart keeps the registered checkpoint even if it is zero and a [Beginner] proposes a later start.
	FixedStart bool
	// Ordered makes the worker read its source as a log. A broker keeps the order only within a partition.
	Ordered bool
	// FromLog does the same for an Applier that does not depend on the order.
	FromLog bool
	// WholeAppends is set if readers see the Applier's effects, now or after a switch. A worker that reads the whole log then
	// ends its transactions only between commits.
	WholeAppends bool
	// HasTenants lets a tenant wait alone before a commit that [KeepWhole] holds back, even without SeparatesTenants.
	HasTenants bool
	// ByTenant gives all events of a tenant the partition key control.TenantKey. It needs Ordered and one segment.
	ByTenant bool
	// SeparatesTenants, if set, is called at the start of each lease term. It reports that no effect of the Applier depends
	// on the order between tenants. A tenant can then fall behind alone, unless the consumer has [StopConsumer] or its
	// source is not the whole log.
	SeparatesTenants func() bool
	// Replays marks a consumer that can meet an event again. It then leaves out the event if that was discarded.
	Replays bool
	// Rebuild is set for a projection that is being built from old events.
	Rebuild Rebuild
	// Diagnose, if set, is asked about an outage or a missing table. If it returns an error, no event is at fault, and
	// the worker waits with that error.
	Diagnose func(ctx context.Context, err error) error
	// Grants, if set, is the SQL that lets the worker write the tables of its Applier.
	Grants string

	// See [lease.Spec] for these fields.
	OwnerSuffix       string
	StandbyReason     func(ctx context.Context, db pgsql.Conn) (string, error)
	LazyStandbyReason bool
	Obstacle          func() (since time.Time, err error)
}

// Rebuild holds the options for building a projection from old events. All are optional.
type Rebuild struct {
	// Inactive marks a build that readers do not use. It reads its source as a log.
	Inactive bool
	// Incomplete reports that readers cannot use the build yet.
	Incomplete func() bool
	// Throttle returns the limit for all segments together in events per second, or 0 for none.
	Throttle func() int
	// Ceiling returns checkpoints that the worker must not pass. Events whose keys the result lists as blocked are
	// parked with [parking.ErrDeferred] and not applied, regardless of Config.OnFailure.
	Ceiling func(context.Context) (registry.Cut, error)
	// Bulk is called while the worker is far behind and unthrottled, and no key drains. It may return nil.
	// The source must not use Batch.Held or Batch.Queue.
	Bulk func() Bulk
	// Scan returns the scan from which the worker may fill a Bulk, or nil. It must have the same events as the source, and
	// the filter must have types and nothing else. The Applier must not be a [Skipper].
	Scan func() *logscan.Scan
}

// replaying reports that no reader waits for the build, so that a burst delays nobody.
func (r Rebuild) replaying() bool { return r.Inactive || r.Incomplete != nil && r.Incomplete() }

// partial reports whether the worker's progress is not the one that readers see, because its build is inactive or it is
// one of several segments.
func (s Spec) partial() bool { return s.Rebuild.Inactive || s.Segments > 1 }

// readsLog reports whether the worker reads a [Stream] as a log.
func (s Spec) readsLog() bool { return s.partial() || s.Ordered || s.FromLog }

// Applier turns events into effects. One goroutine at a time calls its methods, apart from abandoned calls that are
// still running; see Config.Timeout.
type Applier interface {
	// Plan prepares events, outside the transaction. If one event is at fault, the error is an [*EventError].
	Plan(ctx context.Context, events []eventstore.RecordedEvent) (Plan, error)
	// Relaxed reports that commits need not be durable, because the effects stay inside the database and the log
	// delivers the events again after a server crash.
	Relaxed() bool
}

// Plan is one attempt to apply some events in one transaction.
type Plan interface {
	// Load queues the plan's reads, which are sent together with BEGIN.
	Load(b *pgx.Batch)
	// Apply is called with the results of Load. It may use tx, and queue statements on b, which is sent together with
	// COMMIT. If one event is at fault, the error is an [*EventError].
	Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error
}

// Committed is implemented by a [Plan] that must know when its transaction is committed. The method must not block.
type Committed interface{ Committed() }

// Sole is implemented by a [Plan] that does more if it has a transaction to itself.
type Sole interface {
	// OwnsTransaction is called before Load in that case. ended is closed when the transaction has ended, after any call of
	// Committed.
	OwnsTransaction(ended <-chan struct{})
}

// Skipper is implemented by an [Applier] that has applied some events before it reads them.
type Skipper interface {
	// AlreadyApplied reports whether the worker may move past an event without a plan. The worker need not ask.
	AlreadyApplied(e *eventstore.RecordedEvent) bool
}

// Limiter is implemented by an [Applier] whose transactions may hold fewer events than Config.BatchSize.
type Limiter interface {
	// BatchLimit returns the most events for the next transaction. It is positive.
	BatchLimit() int
}

// OrderSensitive is implemented by a [Plan] that relates events of different partition keys.
type OrderSensitive interface {
	// ExpectReordering is called before Load if the plan's events may overtake earlier ones, or may have been overtaken:
	// a key is blocked, or the partitions advance separately.
	ExpectReordering()
}

// Partial is implemented by a [Plan] whose work may not fit one transaction. It needs [StopConsumer] and
// Spec.Ordered.
type Partial interface {
	// Unfinished reports that Apply has done only preparatory work. That work commits under the fence without moving
	// the checkpoint, and the events are planned again.
	Unfinished() bool
}
