package delivery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// refreshEvery is how often the relay checks for newly subscribed topics.
const refreshEvery = time.Second

// publishLoop publishes one segment for one lease term. It runs on one goroutine, while another prefetches the next
// page. It implements [parking.Deliverer] for the retries of blocked keys.
type publishLoop struct {
	*segment
	first, last int // the segment's partitions
	term        *lease.Term
	epoch       uuid.UUID
	chains      *chains
	heads       *headSchedule
	queues      *queueSet
	pace        readPace
	failureState

	timeline eventstore.Position // the result of Rows.TimelineStart when the loop began; a change means a failover

	through       eventstore.Position // everything up to here is published
	read          eventstore.Position // everything up to here has been read
	atEnd         bool                // the last page was not full
	committedAt   time.Time           // when the checkpoint last moved
	uncommitted   int                 // the number of messages published since committedAt
	publishFailed bool                // publishing has failed partway through a page, so the loop must not commit
	refreshedAt   time.Time           // when the topics were last refreshed

	remainder protocol.OutboxPage // the part of a page that limitPage cut off
	prefetch  chan pageResult     // delivers the next page; nil if no prefetch is running
	readers   sync.WaitGroup
	stop      context.CancelFunc
	ctx       context.Context
}

// newPublishLoop returns the loop for a new lease term. It loads the last published position of each topic and
// partition.
func (s *segment) newPublishLoop(ctx context.Context, t *lease.Term) (*publishLoop, error) {
	first, last, checkpoint := t.First, t.Last, t.Applied().Floor()
	l := &publishLoop{
		segment: s, term: t, epoch: s.rows.Epoch(), chains: newChains(first, last), through: checkpoint, read: checkpoint,
		first: first, last: last, pace: readPace{tick: s.cfg.tick},
	}
	l.heads = newHeadSchedule(time.Now(), l.chains, s.cfg, s.rows.Partitions(), checkpoint)
	if last == s.rows.Partitions()-1 {
		l.last = math.MaxInt32 // also publish manually inserted rows with an invalid partition
	}
	l.timeline = s.rows.TimelineStart()
	rows, _ := t.Pool.Work.Query(ctx, s.sql(tailsSQL), s.ref.Name, s.ref.Version, l.first, l.last)
	var (
		topic     string
		partition int
		position  int64
	)
	_, err := pgx.ForEachRow(rows, []any{&topic, &partition, &position}, func() error {
		l.chains.restore(topic, partition, eventstore.PositionAt(position))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("outbox: read the last published positions: %w", err)
	}
	if err := l.refreshTopics(ctx); err != nil {
		return nil, err
	}
	l.queues = newQueueSet(s.cfg.Lanes, newEncoder(l.epoch, s.ref.Store), s.publisher, s.watchdog)
	l.queues.allowBatches(s.brokers.common.maxBatch, func(topic string) int { return s.brokers.of(topic).maxBatch })
	l.queues.notes = crash.Notes{Pool: t.Pool, Ref: s.ref, Lease: t.Config.Lease, Log: s.log}
	l.ctx, l.stop = context.WithCancel(ctx)
	l.shared.enter(s.number, first, last)
	return l, nil
}

func (l *publishLoop) close() {
	l.shared.leave(l.number)
	l.stop()
	l.readers.Wait()
}

// refreshTopics reloads the topics that need head messages. It stops the relay if the store's epoch has changed.
func (l *publishLoop) refreshTopics(ctx context.Context) error {
	found, err := l.readTopics(ctx)
	if err != nil {
		return fmt.Errorf("outbox: read the subscribed topics: %w", err)
	}
	epoch, topics := found.epoch, slices.Clone(found.subscribed)
	if epoch != l.epoch.String() {
		return lease.Stop(&eventstore.HistoryError{
			Reason: fmt.Sprintf("the store's epoch has changed from %s to %s while the program ran", l.epoch, epoch),
			Remedy: "restart the program",
		})
	}
	topics = slices.DeleteFunc(topics, l.cfg.isLocal)
	l.pace.subscribed = len(topics) > 0
	topics = slices.DeleteFunc(append(topics, l.cfg.HeadTopics...), l.cfg.isLocal)
	slices.Sort(topics)
	l.heads.setTopics(time.Now(), slices.Compact(topics))
	l.refreshedAt = found.at
	return nil
}

// topicsReading is a result of refreshSQL.
type topicsReading struct {
	epoch      string
	subscribed []string
	at         time.Time
}

// readTopics shares a recent reading among the segments. A new lease term reads for itself.
func (l *publishLoop) readTopics(ctx context.Context) (found topicsReading, _ error) {
	l.shared.topicsMu.Lock()
	defer l.shared.topicsMu.Unlock()
	if last := l.shared.topics; !l.refreshedAt.IsZero() && time.Since(last.at) < refreshEvery {
		return last, nil
	}
	if err := l.term.Poll(ctx, l.sql(refreshSQL), &found.epoch, &found.subscribed); err != nil {
		return found, err
	}
	found.at = time.Now()
	l.shared.topics = found
	return found, nil
}

// step publishes one page and any head messages that are due.
func (l *publishLoop) step(ctx context.Context) error {
	if progress, err := l.retryBlocked(); err != nil || progress && l.atKeyLimit() {
		return err // at the limit of blocked keys, keep retrying them before reading another page
	}
	page, err := l.nextPage(ctx)
	if err != nil {
		err = fmt.Errorf("outbox: read after position %s: %w", l.read, err)
		if errors.Is(err, eventstore.ErrHistory) && ctx.Err() == nil {
			return lease.Stop(err)
		}
		if ctx.Err() == nil && l.uncommitted > 0 {
			_ = l.commit() // if that fails too, the next term repeats those messages
		}
		return err
	}
	if l.rows.TimelineStart() != l.timeline {
		return errFailover
	}
	if err := l.term.Check(); err != nil {
		return err
	}
	if time.Since(l.refreshedAt) >= refreshEvery {
		if err := l.refreshTopics(ctx); err != nil {
			return err
		}
	}
	page = l.limitPage(page)
	l.heads.observe(time.Now(), page.Messages)
	earlier := l.chains.dirtyTails()
	for i := range page.Messages {
		l.enqueue(&page.Messages[i])
	}
	l.term.Config.Budget.RecordFirstAttempts(l.term.Retrier.Now(), len(page.Messages))
	l.heads.queue(time.Now(), page.Through, l.queues.add)
	if slices.ContainsFunc(l.queues.all, func(q *publishQueue) bool { return len(q.jobs) > 0 }) {
		if err := l.publish(ctx, page.Through, earlier); err != nil {
			l.publishFailed = true
			return err
		}
	}
	l.through = page.Through
	if len(page.Messages) > 0 {
		l.cfg.probe(probePublished)
	}
	l.uncommitted += len(page.Messages)
	if l.atEnd && time.Until(l.commitDue()) > 0 && l.changes == nil {
		return nil
	}
	return l.commit()
}

// publish returns when the broker has accepted every queued job or its skip marker. It waits out broker outages, and
// blocks the keys of rejected messages. earlier holds the uncommitted tails of the preceding pages.
func (l *publishLoop) publish(ctx context.Context, through eventstore.Position, earlier tailRows) error {
	defer l.queues.clear()
	l.queuedThrough = through
	for {
		began := time.Now()
		messages, heads, refused := l.queues.publishRound(l.term.Work)
		l.accepted.record(l.queues)
		observation := eventstore.PublishObservation{Messages: messages, Heads: heads, Through: through, Duration: time.Since(began)}
		if refused == nil {
			l.cfg.Observer.ObservePublish(observation)
			l.endOutage()
			return nil
		}
		observation.Err = refused
		l.cfg.Observer.ObservePublish(observation)
		if err := l.term.Work.Err(); err != nil {
			return err
		}
		if l.term.Applied().Floor().Before(l.through) { // the checkpoint must not rest for as long as an outage lasts
			if err := l.storeCheckpoint(earlier, nil); err != nil {
				return err
			}
		}
		for _, q := range l.queues.all {
			if q.err != nil && errors.Is(q.err.Err, crash.ErrKilled) { // a diagnosis would publish the message again
				l.blockKey(q, faultMessage, eventstore.Permanent)
				q.err = nil
			}
		}
		if err := l.handleFailures(ctx, through); err != nil {
			return err
		}
	}
}

// commit stores the checkpoint, the last published position of each topic and partition, and the changes to blocked
// keys in one transaction.
func (l *publishLoop) commit() error {
	if l.publishFailed || !l.term.Applied().Floor().Before(l.through) && l.changes == nil {
		return nil
	}
	if err := l.storeCheckpoint(l.chains.dirtyTails(), l.changes); err != nil {
		return err
	}
	l.chains.markCommitted()
	for _, f := range l.failed {
		l.term.ReportFailure(f, 1)
	}
	l.changes, l.failed = nil, nil
	l.committedAt = time.Now()
	if l.uncommitted > 0 {
		l.uncommitted = 0
		l.cfg.probe(probeCommitted)
	}
	return nil
}

// storeCheckpoint commits l.through with its tails. changes may be nil.
func (l *publishLoop) storeCheckpoint(t tailRows, changes *parking.Changes) error {
	return l.term.Commit(lease.ProgressAt(l.through), changes, func(b *pgx.Batch) {
		// The commit need not be durable: if a server crash undoes it, the messages are published again.
		b.Queue("SELECT set_config('synchronous_commit', 'off', true), " + pgsql.IndexScansSQL)
		if len(t.topics) > 0 {
			b.Queue(l.sql(moveTailsSQL), l.ref.Name, l.ref.Version, t.topics, t.partitions, t.positions)
		}
	})
}

const tailsSQL = `SELECT topic, partition, position FROM {schema}.outbox_tails WHERE consumer = $1 AND version = $2 AND partition BETWEEN $3 AND $4`

const refreshSQL = `
SELECT s.epoch::text, ARRAY(SELECT DISTINCT u.topic FROM {schema}.subscribers u WHERE u.state = 'following' ORDER BY u.topic) FROM {schema}.store s`

const moveTailsSQL = `
INSERT INTO {schema}.outbox_tails (consumer, version, topic, partition, position)
SELECT $1::text, $2::int, u.topic, u.partition, u.position
  FROM unnest($3::text[], $4::int[], $5::bigint[]) AS u(topic, partition, position)
ON CONFLICT (consumer, version, topic, partition) DO UPDATE SET position = excluded.position`
