package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/outbox"
)

// feed is the [consumer.Feed] that delivers a subscription's messages to one consumer, in order. It has three modes:
//
//   - While the consumer is far behind, it catches up by reading the topic from the store.
//   - When a partition has a gap, it reads the missing messages from the outbox.
//   - Otherwise it delivers the messages that the broker sends.
//
// A message that arrives before its predecessor first waits in a reorder buffer, because a broker that reorders
// messages usually delivers the predecessor soon.
type feed struct {
	sub      *Subscription
	follower consumer.Follower
	reader   *reader[item]
	pace     *demand.Pace
	demanded context.Context // ends if the pace has changed since the last batch

	read    []eventstore.Position // by partition: everything up to here was delivered
	pending []item                // taken from the buffer but not processed yet
	early   reorderBuffer         // messages that arrived before their predecessors
	logEnd  eventstore.Position   // the end of the log, as checkEnd last saw it
	routed  eventstore.Position   // checkRouted has found a message for every event up to here
	scratch []item                // backing array of pending
	marks   markTracker

	catchUpFeed *consumer.LogFeed // nil unless catching up
	catchUpTo   eventstore.Position
	gap         *gapRange

	lastLowest eventstore.Position // the lowest position in read, as of advancedAt
	advancedAt time.Time
	askedAt    time.Time // see silenceEnd
}

// gapRange describes the messages of one partition that the broker has not delivered.
type gapRange struct {
	partition int
	upTo      eventstore.Position // the last missing message
	found     eventstore.Position // the last message read from the outbox so far
}

func (s *Subscription) follow(ctx context.Context, follower consumer.Follower) *feed {
	partitions := s.rows.Partitions()
	pace := cmp.Or(follower.Pace, demand.NewPace(follower.Name))
	f := &feed{
		sub: s, follower: follower, reader: s.attach(pace), read: make([]eventstore.Position, partitions),
		scratch: make([]item, follower.Limit), pace: pace, demanded: pace.Changed(),
	}
	for p := range f.read {
		f.read[p] = follower.Applied.At(p)
	}
	f.marks = newMarkTracker(f.read)
	if s.cfg.Unrouted == nil {
		f.routed = eventstore.PositionAt(math.MaxInt64)
	}
	return f
}

func (f *feed) Close() {
	if f.catchUpFeed != nil {
		f.catchUpFeed.Close()
	}
	f.sub.detach(f.reader)
}

func (f *feed) Next(ctx context.Context, until time.Time) (consumer.Batch, error) {
	if f.follower.Pace != nil {
		f.pace.JoinRunning(f.sub.rows.Epoch())
	}
	defer func() { f.demanded = f.pace.Changed() }() // before the consumer computes its next deadline
	if f.advancedAt.IsZero() {                       // first call: catch up from the consumer's checkpoint
		if err := f.pollStore(ctx); err != nil {
			return consumer.Batch{}, err
		}
	}
	for {
		switch {
		case f.catchUpFeed != nil:
			return f.catchUp(ctx, until)
		case f.gap != nil:
			return f.fillGap(ctx)
		case len(f.pending) > 0 && f.pending[0].err != nil:
			return consumer.Batch{}, f.pending[0].err
		case len(f.pending) > 0:
			if err := f.checkEnd(ctx); err != nil {
				return consumer.Batch{}, err
			}
			if err := f.checkRouted(ctx); err != nil {
				return consumer.Batch{}, err
			} else if f.catchUpFeed != nil {
				continue
			}
			if batch := f.processPending(); len(batch.Events) > 0 || len(batch.Marks) > 0 {
				return batch, nil
			}
		case f.early.due(time.Now(), len(f.scratch)):
			if batch := f.releaseAllEarly(); len(batch.Events) > 0 || len(batch.Marks) > 0 {
				return batch, nil
			}
			if len(f.early.items) > 0 {
				f.gap = f.early.oldestGap()
			}
		case f.marks.overdue(time.Now()):
			if batch := f.withMarks(consumer.Batch{}); len(batch.Marks) > 0 {
				return batch, nil
			}
		default:
			if err := f.receive(ctx, until); err != nil {
				return consumer.Batch{}, err
			}
			if len(f.pending) == 0 && !until.IsZero() && (!time.Now().Before(until) || f.demanded.Err() != nil) {
				return consumer.Batch{}, nil
			}
		}
	}
}

// startCatchUp starts reading the topic from the store, unless all partitions have reached head.
func (f *feed) startCatchUp(head eventstore.Position) {
	f.advancedAt, f.lastLowest = time.Now(), f.lowest()
	if !head.After(f.lastLowest) {
		return
	}
	marks := make([]eventstore.Mark, len(f.read))
	for p, at := range f.read {
		marks[p] = eventstore.Mark{Partition: p, Position: at}
	}
	behind := f.follower
	behind.Applied = lease.ProgressAt(f.lastLowest).Raise(len(f.read), f.lastLowest, marks)
	// The feed's goroutine ends with Close, not with the context of one call.
	f.catchUpFeed, f.catchUpTo = consumer.FollowLog(context.Background(), f.sub, behind), head
}

func (f *feed) catchUp(ctx context.Context, until time.Time) (consumer.Batch, error) {
	batch, err := f.catchUpFeed.Next(ctx, until)
	if err != nil {
		return batch, f.stopIfLost(err)
	}
	f.advanceAll(batch.Floor)
	f.early.dropRead(f.read)
	if batch.More = true; !batch.Floor.Before(f.catchUpTo) {
		f.catchUpFeed.Close()
		f.catchUpFeed, batch.More = nil, false
	}
	return batch, nil
}

func (f *feed) advanceAll(checkpoint eventstore.Position) {
	for p, at := range f.read {
		if checkpoint.After(at) {
			f.read[p], f.marks.reported[p] = checkpoint, checkpoint
		}
	}
	f.lastLowest, f.advancedAt = f.lowest(), time.Now()
}

func (f *feed) lowest() eventstore.Position {
	return slices.MinFunc(f.read, eventstore.Position.Compare)
}

// receive waits for messages from the broker. If the slowest partition has not advanced for SubscriptionConfig.Silence,
// it polls the store instead.
func (f *feed) receive(ctx context.Context, until time.Time) error {
	now := time.Now()
	if lowest := f.lowest(); lowest.After(f.lastLowest) {
		f.lastLowest, f.advancedAt = lowest, now
	}
	due := f.silenceEnd(now)
	if !due.After(now) {
		return f.pollStore(ctx)
	}
	due = backoff.Earliest(due, backoff.Earliest(until, f.early.deadline()))
	waiting, cancel := context.WithDeadline(ctx, backoff.Earliest(due, f.marks.deadline))
	defer cancel()
	if !until.IsZero() {
		defer context.AfterFunc(f.demanded, cancel)()
	}
	n, overrun, err := f.reader.next(waiting, f.scratch)
	f.pending = f.scratch[:n]
	if overrun {
		f.sub.counts.overruns.Add(1)
	}
	switch {
	case err == nil || ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, waiting.Err()):
		return nil
	}
	return err
}

// pollStore reads the safe head and starts catching up if the feed is behind it.
func (f *feed) pollStore(ctx context.Context) error {
	head, err := f.sub.rows.SafeHead(ctx)
	if err != nil {
		return err
	}
	if head.After(f.lowest()) && !f.advancedAt.IsZero() {
		f.sub.counts.silenceTimeouts.Add(1)
	}
	f.startCatchUp(head)
	return nil
}

// checkEnd returns a HistoryError if the next pending message claims a position beyond the end of the log. Such a
// message is forged, or was published before the database was restored from a backup. A genuine message is committed
// before it is published, so the log already contains it when it arrives.
func (f *feed) checkEnd(ctx context.Context) error {
	// A failover may have lost commits that were already published. So drop the broker's messages from before the
	// failover, and read the surviving ones from the outbox.
	start := f.sub.rows.TimelineStart()
	f.pending = slices.DeleteFunc(f.pending, func(it item) bool { return it.err == nil && !it.wakeUp && !it.Position.After(start) })
	beyond := func(it item) bool { return it.err == nil && it.Position.After(f.logEnd) }
	if f.logEnd = f.sub.rows.Highest(); !slices.ContainsFunc(f.pending, beyond) {
		return nil
	}
	if _, err := f.sub.rows.SafeHead(ctx); err != nil {
		return err
	}
	if f.logEnd = f.sub.rows.Highest(); !beyond(f.pending[0]) {
		return nil
	}
	return &eventstore.HistoryError{
		Reason: fmt.Sprintf("a message on topic %q claims position %s, but the log ends at %s", f.sub.cfg.Topic, f.pending[0].Position, f.logEnd),
		Remedy: "find out whether the database was restored without `daybook epoch new`, or whether another program publishes on this topic",
	}
}

// processPending builds a batch from the pending messages. Each message is followed by the early messages that were
// waiting for it.
func (f *feed) processPending() consumer.Batch {
	var batch consumer.Batch
	for len(f.pending) > 0 && f.pending[0].err == nil && len(batch.Events) < f.follower.Limit && !f.pending[0].Position.After(f.logEnd) {
		it := f.pending[0]
		f.pending[0] = item{} // scratch must not retain the payload
		f.pending = f.pending[1:]
		if it.wakeUp {
			continue
		}
		f.process(it, &batch)
		f.releaseEarly(it.Partition, &batch)
	}
	return f.withMarks(batch)
}

// releaseEarly processes the early messages of a partition until it meets a gap or the batch is full.
func (f *feed) releaseEarly(partition int, batch *consumer.Batch) {
	for len(batch.Events) < f.follower.Limit {
		next, ok := f.early.popReady(partition, f.read[partition])
		if !ok {
			return
		}
		f.process(next, batch)
	}
}

// releaseAllEarly calls releaseEarly for every partition. The reorder buffer can hold messages that no longer wait for
// a predecessor, because the feed has caught up from the store or an earlier batch was full.
func (f *feed) releaseAllEarly() consumer.Batch {
	var batch consumer.Batch
	for partition := range f.read {
		f.releaseEarly(partition, &batch)
	}
	return f.withMarks(batch)
}

// process adds a message to batch, drops it as a duplicate, or moves it to the reorder buffer.
func (f *feed) process(it item, batch *consumer.Batch) {
	p := it.Partition
	switch checkChain(f.read[p], it.prerequisite(), it.Position) {
	case gap:
		since := time.Now()
		if it.prerequisite() == it.Position && !it.Previous.After(f.read[p]) {
			since = since.Add(-reorderWait) // the broker will not deliver the skipped message soon, so read it from the outbox at once
		}
		f.early.add(it, since)
	case drop:
		f.sub.counts.duplicates.Add(1)
	case apply:
		if it.Kind != outbox.KindHead && matchesFilter(&it.RecordedEvent, f.follower.Filter) {
			batch.Events = append(batch.Events, it.RecordedEvent)
		}
		f.read[p], f.marks.active[p] = it.Position, true
	}
}

// withMarks adds the progress of the partitions to batch. First, each partition that has received all its published
// messages advances to the relay's checkpoint.
func (f *feed) withMarks(batch consumer.Batch) consumer.Batch {
	for p, relay := range f.sub.relayProgress() {
		if relay.through.After(f.routed) {
			relay.through = f.routed
		}
		if checkChain(f.read[p], relay.tail, relay.through) == apply {
			f.read[p] = relay.through
		}
	}
	batch.Marks = f.marks.next(f.read, time.Now())
	batch.More = len(f.pending) > 0 || f.gap != nil || f.reader.behind
	return batch
}

// fillGap reads the next page of the current gap from the outbox.
func (f *feed) fillGap(ctx context.Context) (consumer.Batch, error) {
	missing := f.gap
	after := f.read[missing.partition]
	page, err := f.sub.rows.ReadPage(ctx, protocol.OutboxQuery{
		Topic: f.sub.cfg.Topic, Partition: missing.partition, After: after, UpTo: missing.upTo, Limit: f.follower.Limit, PageBytes: pagesize.Bytes,
	})
	if err != nil {
		return consumer.Batch{}, err
	}
	if page.Cleaned.After(after) {
		return consumer.Batch{}, f.handleCleanedGap(ctx, after, page.Cleaned)
	}
	f.sub.counts.gapMessages.Add(int64(len(page.Messages)))
	if n := len(page.Messages); n > 0 {
		missing.found = page.Messages[n-1].Position
	}
	if !page.Through.After(after) {
		// The missing messages were published, so they are committed. But this process's safe head has not reached them
		// yet, because an open transaction may still write a lower position. Wait for the safe head to advance.
		return consumer.Batch{}, f.sub.rows.Wait(ctx, after)
	}
	f.read[missing.partition], f.marks.active[missing.partition] = page.Through, true
	if !page.Through.Before(missing.upTo) {
		if missing.found != missing.upTo && missing.upTo.After(f.sub.rows.TimelineStart()) {
			return consumer.Batch{}, consumer.Stop(fmt.Errorf("outbox: %s: the message at position %s of partition %d of topic %q was published, "+
				"but is missing from the outbox: find out which rows were removed by hand, then rebuild the consumer",
				f.follower.Ref, missing.upTo, missing.partition, f.sub.cfg.Topic))
		}
		f.gap = nil
	}
	batch := consumer.Batch{Events: filterEvents(page.Messages, f.follower.Filter)}
	if f.gap == nil {
		f.releaseEarly(missing.partition, &batch)
	}
	return f.withMarks(batch), nil
}

// handleCleanedGap handles a gap whose messages cleanup has removed. The feed catches up from the log if it can, and
// fails otherwise.
func (f *feed) handleCleanedGap(ctx context.Context, after, cleaned eventstore.Position) error {
	if f.sub.cfg.CatchUp == nil {
		return f.stopIfLost(f.sub.lostError(after, cleaned))
	}
	f.gap = nil // the message that revealed the gap stays in the reorder buffer
	return f.pollStore(ctx)
}

// stopIfLost adds the consumer's name to a LostError and makes the error stop the consumer. It returns other errors
// unchanged.
func (f *feed) stopIfLost(err error) error {
	if lost, ok := errors.AsType[*outbox.LostError](err); ok {
		lost.Consumer = f.follower.Name
		return consumer.Stop(lost)
	}
	return err
}
