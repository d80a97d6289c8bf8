package inboxworker

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// feed implements [consumer.Feed] for one lease term. It turns the broker's deliveries into ordered batches without
// duplicates. Only the worker's goroutine uses it, between transactions.
type feed struct {
	in       *Inbox
	db       *pgxpool.Pool
	limit    int      // the maximum number of messages per batch
	receiver receiver // zero until the messages left by the previous term are committed

	// These slices are indexed by partition.
	read    []eventstore.Position // the position up to which all messages were passed to the worker
	started []bool                // whether the partition has a start position; see AtHead
	tails   []eventstore.Position // the last message passed to the worker, ignoring head messages
	reached []eventstore.Position // in mode Latest, the highest position received
	early   []earlyBuffer         // the messages that wait in memory for their predecessors

	earlyCount int                // the number of unacknowledged deliveries in early
	gaps       map[int]*storedGap // the partitions that have gap rows
	stale      map[int]bool       // the partitions with applied gap rows, which the next batch deletes
	awaited    map[string]bool    // the partition keys that have had a placeholder in this term
	missed     []span             // in mode Latest, the missing ranges, oldest first

	pending []*item    // received, but not yet routed
	unacked []delivery // to be acknowledged when the current batch is committed

	startTime    time.Time // with AtHead, a message recorded after this time can start its partition; loaded on first use
	lastRecorded time.Time // when the last message of the current batch was recorded
	reportedAt   time.Time // when gaps were last reported
}

// step collects the batch that one call of Next returns.
type step struct {
	batch     consumer.Batch
	changed   map[int]bool       // the partitions whose checkpoints advance
	queue     []func(*pgx.Batch) // statements to commit with the batch
	touched   map[string]bool    // the partition keys whose held rows change
	tails     map[int]bool       // the partitions whose tails change
	bytes     int                // the size of the messages in batch
	full      bool
	postponed bool // the current message must wait for the next step
}

func (s *step) empty() bool {
	return len(s.batch.Events) == 0 && len(s.batch.Held) == 0 && len(s.changed) == 0 && len(s.queue) == 0
}

// openFeed loads the inbox's stored state at the start of a lease term.
func (in *Inbox) openFeed(ctx context.Context, follower consumer.Follower) (*feed, error) {
	n, db := in.cfg.Partitions, in.db.Load()
	f := &feed{
		in: in, db: db, limit: follower.Limit, awaited: map[string]bool{},
		read: make([]eventstore.Position, n), started: make([]bool, n), early: make([]earlyBuffer, n),
	}
	for p := range f.read {
		f.read[p] = follower.Applied.At(p)
		f.started[p] = in.cfg.StartAt == inbox.AtBeginning || !f.read[p].IsZero()
	}
	f.reached = slices.Clone(f.read)
	var err error
	if f.gaps, f.stale, err = in.readGaps(ctx, db, follower.Applied.At); err != nil {
		return nil, err
	}
	if err := f.readAwaited(ctx); err != nil {
		return nil, err
	}
	if err := f.readTails(ctx); err != nil {
		return nil, err
	}
	f.reportGaps()
	for _, dl := range in.retained.replace(nil) {
		f.enqueue(dl, in.now().Add(-in.cfg.HoldFor)) // backdated so that an early one is stored at once: nothing else arrives before the inbox subscribes
	}
	return f, nil
}

// readAwaited loads the partition keys that have placeholders. A placeholder is a held row without a payload, for a
// message that is blocked at the publisher's relay.
func (f *feed) readAwaited(ctx context.Context) error {
	keys, err := f.in.owner.ReadAwaited(ctx, f.db)
	for _, key := range keys {
		f.awaited[key] = true
	}
	if err != nil {
		return fmt.Errorf("inbox: read the placeholders of %s: %w", f.in.ref, err)
	}
	return nil
}

// Close implements [consumer.Feed]. It rejects all unacknowledged messages, so that the broker redelivers them.
func (f *feed) Close() {
	if f.receiver.out != nil {
		f.receiver.stop()
		defer f.receiver.wait()
	}
	for _, buf := range f.early {
		for _, it := range buf {
			nackAll(it.deliveries)
		}
	}
	uncommitted := f.unacked
	for _, it := range f.pending {
		uncommitted = append(uncommitted, it.deliveries...)
	}
	nackAll(uncommitted)
	f.in.retained.replace(uncommitted)
}

func nackAll(all []delivery) {
	for _, dl := range all {
		dl.msg.Nack()
	}
}

// ackCommitted acknowledges the messages of the previous batch, which the worker has committed.
func (f *feed) ackCommitted() {
	for _, dl := range f.unacked {
		dl.msg.Ack()
	}
	clear(f.unacked)
	f.unacked = f.unacked[:0]
	if !f.lastRecorded.IsZero() {
		f.in.state.recordLag(f.lastRecorded, f.in.now())
		f.lastRecorded = time.Time{}
	}
}

// Next implements [consumer.Feed].
func (f *feed) Next(ctx context.Context, until time.Time) (consumer.Batch, error) {
	f.ackCommitted()
	for {
		s := &step{changed: map[int]bool{}, touched: map[string]bool{}, tails: map[int]bool{}}
		if err := f.fill(ctx, s); err != nil {
			return consumer.Batch{}, err
		}
		f.spill(s)
		f.reportGaps()
		if !s.empty() || len(f.stale) > 0 {
			return f.finishBatch(s), nil
		}
		f.ackCommitted() // the step had only duplicates, so there is nothing to commit
		if len(f.pending) > 0 {
			continue
		}
		if ok, err := f.wait(ctx, until); err != nil || !ok {
			return consumer.Batch{}, err
		}
	}
}

// finishBatch returns the step's batch, with its checkpoints and extra statements.
func (f *feed) finishBatch(s *step) consumer.Batch {
	b := s.batch
	for p := range s.changed {
		b.Marks = append(b.Marks, eventstore.Mark{Partition: p, Position: f.read[p]})
		if f.gaps[p] != nil {
			f.stale[p] = true
		}
	}
	for p := range f.stale {
		at := f.read[p]
		s.queue = append(s.queue, func(b *pgx.Batch) { f.in.owner.DropGap(b, p, at) })
	}
	clear(f.stale)
	f.queueTails(s)
	if len(s.queue) > 0 {
		b.Queue = func(b *pgx.Batch) {
			for _, queue := range s.queue {
				queue(b)
			}
		}
	}
	if n := len(b.Events); n > 0 {
		f.lastRecorded = b.Events[n-1].RecordedAt
	}
	b.More = s.full || len(f.pending) > 0
	return b
}

// fill routes the available messages until the step is full.
func (f *feed) fill(ctx context.Context, s *step) error {
	if err := f.resumeAll(ctx, s); err != nil {
		return err
	}
	// Limit the received bytes too: duplicates and early messages are not in the batch, but still use memory.
	for received := 0; !s.full && received < pagesize.Bytes && (len(f.pending) > 0 || f.poll()); {
		it := f.pending[0]
		received += it.size()
		switch result, err := f.admit(ctx, s, it); {
		case err != nil:
			return err
		case result == postponed:
			s.full = true
			return nil
		}
		f.pending = f.pending[1:]
		if it.Partition < len(f.early) {
			if err := f.resume(ctx, s, it.Partition); err != nil {
				return err
			}
		}
	}
	return nil
}

// poll receives a delivery without blocking, and reports whether there was one.
func (f *feed) poll() bool {
	select {
	case dl := <-f.receiver.out:
		f.accept(dl)
		return true
	default:
		return false
	}
}

func (f *feed) accept(dl delivery) {
	f.in.state.received.Add(1)
	f.enqueue(dl, f.in.now())
}

func (f *feed) enqueue(dl delivery, since time.Time) {
	it := &item{Received: dl.decoded, deliveries: []delivery{dl}, since: since}
	if it.PartitionKey == "" && it.Version > 0 {
		it.PartitionKey = it.Stream.String()
	}
	f.pending = append(f.pending, it)
}

// wait subscribes if necessary, and blocks until a message arrives or a deadline is due. It reports false if until has
// passed.
func (f *feed) wait(ctx context.Context, until time.Time) (bool, error) {
	if f.receiver.out == nil {
		f.receiver = f.in.startReceiver()
	}
	var timer <-chan time.Time
	if due := backoff.Earliest(f.nextDeadline(), until); !due.IsZero() {
		timer = time.After(time.Until(due))
	}
	select {
	case dl := <-f.receiver.out:
		f.accept(dl)
		return true, nil
	case <-timer:
		return until.IsZero() || time.Now().Before(until), nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}
