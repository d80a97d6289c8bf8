package consumer

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/logscan"
)

// Progress holds the checkpoints of a segment.
type Progress = lease.Progress

// Follower describes a consumer that starts to read a [Feed].
type Follower struct {
	Ref
	Filter eventstore.Filter
	// Applied is the committed progress.
	Applied Progress
	// Limit is the maximum number of events per batch.
	Limit int
	// Pace is set for a view. A feed that joins it to a board must end a wait with a deadline when it changes.
	Pace *demand.Pace
}

// Feed delivers the events that a consumer has not applied yet. It is not safe for concurrent use.
type Feed interface {
	// Next waits for the next batch. If until is not zero, it returns an empty batch at that time. Its errors are handled
	// like those of [Source.ReadPage].
	Next(ctx context.Context, until time.Time) (Batch, error)
	// Close ends the feed and releases its resources.
	Close()
}

// Batch is a list of events, with the checkpoints to commit after they are applied.
type Batch struct {
	// Events are in position order within each partition. If Floor is set and Marks is empty, they are in position
	// order across partitions too.
	Events []eventstore.RecordedEvent
	// Floor is the position up to which all partitions are complete.
	Floor eventstore.Position
	// Marks are the positions up to which single partitions are complete.
	Marks []eventstore.Mark
	// Held lists messages that cannot be applied yet. They are stored in the batch's transaction, even if it has no events.
	// A held message blocks its key from its position on, without a failure, and later events of the key are queued
	// behind it. The worker drains the key between batches, up to the first placeholder. Only a [NamedSource] with a
	// name may hold messages.
	Held []HeldMessage
	// Queue, if set, adds the feed's own statements after the fence of the batch's last transaction, even if the batch has
	// no events.
	Queue func(*pgx.Batch)
	// More reports that another batch is available at once.
	More bool

	backlog *backlogSlice // set if the events come from a backlog or a blocked key's queue, and not from a feed
	trial   *trial        // set if the events are the commit of a dead letter
	outline *outline      // set if its transactions must end between appends
	part    logscan.Part  // during a ride, it may have the events instead of Events
}

// HeldMessage is a message that a [Feed] cannot deliver yet.
type HeldMessage struct {
	Kind HeldKind
	// Event is the message. For Awaited, only its position, partition and partition key are used.
	Event eventstore.RecordedEvent
	// Previous is the position of the preceding message in the same topic and partition, or zero if that is unknown.
	Previous eventstore.Position
	// Topic and Err are the topic and the error of the dead letter for Refused.
	Topic string
	Err   error
}

// HeldKind is the reason why a message is held.
type HeldKind uint8

const (
	// Queued is a message that has arrived and waits in the queue of its key.
	Queued HeldKind = iota
	// Awaited is a message that has not arrived. It gets a placeholder, so that only its key waits for it.
	Awaited
	// Redelivered is an awaited message that has arrived. It replaces its placeholder. Without one it is dropped, because
	// it has been applied before or its key has continued without it.
	Redelivered
	// Discarded is an awaited message that will never arrive. Its placeholder is deleted.
	Discarded
	// Refused is an unusable message. It becomes a parked dead letter under a key of its own.
	Refused
)

func (b Batch) empty() bool { return len(b.Events) == 0 && len(b.Held) == 0 && b.Queue == nil }

// after returns the rest of the batch after a transaction has committed its first n events.
func (b Batch) after(n int) Batch {
	b.Events, b.Held = b.Events[n:], nil
	if len(b.Events) == 0 {
		b.Queue = nil
	}
	return b
}

// progressAfter returns the progress that the first n events lead to.
func (b Batch) progressAfter(from Progress, partitions, n int) Progress {
	switch {
	case n == len(b.Events):
		return from.Raise(partitions, b.Floor, b.Marks)
	case !b.Floor.IsZero() && len(b.Marks) == 0:
		return from.Raise(partitions, b.Events[n-1].Position, nil)
	}
	return from.Raise(partitions, eventstore.Position{}, marksOf(b.Events[:n]))
}

// observedMarks returns the marks of the first n events for an observer. It is nil for a batch of a log.
func (b Batch) observedMarks(n int) []eventstore.Mark {
	switch {
	case !b.Floor.IsZero():
		return nil
	case n == len(b.Events):
		return b.Marks
	}
	return marksOf(b.Events[:n])
}

func marksOf(events []eventstore.RecordedEvent) []eventstore.Mark {
	marks := make([]eventstore.Mark, len(events))
	for i, e := range events {
		marks[i] = eventstore.Mark{Partition: e.Partition, Position: e.Position}
	}
	return marks
}

// LogFeed reads a log, and prefetches the next page while the current one is applied. It omits events that the consumer
// has already applied from a [Stream].
type LogFeed struct {
	source  Source
	filter  eventstore.Filter
	limit   int
	applied Progress
	read    eventstore.Position
	atEnd   bool // the last page was not full
	readAt  time.Time
	// interrupt, if set, ends a wait that has a deadline early.
	interrupt context.Context

	ctx     context.Context
	stop    context.CancelFunc
	ahead   chan pageResult // the page that is being prefetched, or nil
	readers sync.WaitGroup
	ride    ride
}

type pageResult struct {
	after eventstore.Position
	page  protocol.Page
	part  logscan.Part // instead of the events of page, if the read was that of a scan
	err   error
	dense bool // the read was full
}

// maxReadInterval is the longest time between two reads at the end of the log.
const maxReadInterval = 2 * time.Second

// FollowLog starts reading source after f.Applied, until ctx ends or the feed is closed.
func FollowLog(ctx context.Context, source Source, f Follower) *LogFeed {
	ctx, stop := context.WithCancel(ctx)
	return &LogFeed{
		source: source, filter: withByteLimit(f.Filter), limit: f.Limit, applied: f.Applied, read: f.Applied.Floor(), ctx: ctx, stop: stop,
	}
}

// withByteLimit adds the byte limit of a batch to a filter.
func withByteLimit(f eventstore.Filter) eventstore.Filter {
	f.PageBytes = pagesize.Bytes
	return f
}

// Close implements [Feed].
func (f *LogFeed) Close() {
	f.stop()
	f.readers.Wait()
	f.ride.leave()
}

// Next implements [Feed].
func (f *LogFeed) Next(ctx context.Context, until time.Time) (Batch, error) {
	if f.ride.rest.Block != nil {
		return f.nextOfPart(f.ride.rest)
	}
	if f.ahead == nil && f.atEnd {
		waited, err := f.wait(ctx, until)
		// If until cuts every wait short, a source that polls may never wake the feed, so the feed also reads
		// periodically.
		if err != nil || !waited && time.Since(f.readAt) < maxReadInterval {
			return Batch{Floor: f.read}, err
		}
	}
	var r pageResult
	if f.ahead != nil {
		select {
		case r = <-f.ahead:
		case <-ctx.Done():
			return Batch{}, ctx.Err()
		}
	}
	if f.ahead == nil || r.after != f.read || r.part.Block != nil && !f.ride.riding { // the end of a ride makes its last read useless
		r = f.readPage(ctx, f.read)
	}
	f.ahead = nil
	if r.err != nil {
		return Batch{}, r.err
	}
	f.atEnd = !r.dense && r.part.Block == nil // a scan never tells the feed that the log ends
	f.read, f.readAt = r.page.Through, time.Now()
	if f.atEnd {
		f.ride.leave()
	} else {
		f.readAhead(r.dense)
	}
	if r.part.Block != nil {
		return f.nextOfPart(r.part)
	}
	return Batch{Events: f.unapplied(r.page.Events), Floor: f.read, More: !f.atEnd}, nil
}

// readAhead starts to read the next page. dense says whether the read of the last one was full.
func (f *LogFeed) readAhead(dense bool) {
	ahead, after, rider := make(chan pageResult, 1), f.read, f.ride.rider
	f.ahead = ahead
	if !dense || !f.ride.riding {
		f.readers.Go(func() { ahead <- f.readPage(f.ctx, after) })
		return
	}
	f.readers.Go(func() {
		part, err := rider.Next(f.ctx, after.Ordinal())
		ahead <- pageResult{after, protocol.Page{Through: eventstore.PositionAt(part.Through)}, part, err, !part.Last}
	})
}

func (f *LogFeed) readPage(ctx context.Context, after eventstore.Position) pageResult {
	page, err := f.source.ReadPage(ctx, after, f.filter, f.limit)
	if err == nil && page.Through.Before(after) {
		page.Through = after
	}
	return pageResult{after: after, page: page, err: err, dense: pagesize.Full(page.Events, f.limit)}
}

func (f *LogFeed) unapplied(events []eventstore.RecordedEvent) []eventstore.RecordedEvent {
	if f.applied.Uniform() {
		return events
	}
	return slices.DeleteFunc(events, func(e eventstore.RecordedEvent) bool { return !e.Position.After(f.applied.At(e.Partition)) })
}

// wait blocks until the log may have new events. It reports false if until passes first.
func (f *LogFeed) wait(ctx context.Context, until time.Time) (bool, error) {
	waiting := ctx
	if !until.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(ctx, until)
		defer cancel()
		if f.interrupt != nil {
			defer context.AfterFunc(f.interrupt, cancel)()
		}
	}
	err := f.source.Wait(waiting, f.read)
	switch {
	case err == nil:
		return true, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case waiting.Err() != nil && errors.Is(err, waiting.Err()):
		return false, nil
	}
	return false, err
}
