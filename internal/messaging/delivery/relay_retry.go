package delivery

import (
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/outbox"
)

// readWhileRetrying is how often a relay with blocked keys reads the outbox without being woken.
const readWhileRetrying = 50 * time.Millisecond

// retrying reports whether a key is blocked or a redrive may be running.
func (l *publishLoop) retrying() bool { return l.term.Retrier.Active() }

// nextRetry returns when to call retryBlocked again, or zero if there is nothing to wait for.
func (l *publishLoop) nextRetry() time.Time {
	if !l.retrying() {
		return time.Time{}
	}
	return l.term.Retrier.WakeAt(l.term.Retrier.UntilRedrive())
}

// retryBlocked runs one task for a blocked key, if one is due: a retry, a redrive, or the publishing of its queued
// messages. It reports whether the task made progress, which is false while the broker is unavailable.
func (l *publishLoop) retryBlocked() (progress bool, err error) {
	if !l.retrying() {
		return false, nil
	}
	task, ok, err := l.term.Retrier.Next(l.term.Work)
	if !ok {
		return false, err
	}
	// Commit first, so that every queued message is at or below the checkpoint.
	if err := l.commit(); err != nil {
		return false, err
	}
	ran, err := l.term.Retrier.Run(l.term.Work, task, l)
	return ran && err == nil && !l.outage.Active(), err
}

func (l *publishLoop) Deliver(a *parking.Attempt) (*parking.Failure, error) {
	m := &eventstore.OutboxMessage{RecordedEvent: a.DeadLetter.Message, Topic: a.Key.Topic}
	// Key.Previous is only a lower bound after a redrive or discard, so republish looks up the exact predecessor.
	if f, err := l.republish(m, a.Key.Previous, a.Round); f != nil || err != nil {
		return f, err
	}
	a.Success.SetPrevious(a.Key.Key, m.Position)
	if a.Releases {
		l.logRelease(a.Key)
	}
	return nil, l.CommitChanges(a.Success)
}

func (l *publishLoop) CommitChanges(c *parking.Changes) error {
	l.changes = c
	return l.commit()
}

func (l *publishLoop) ReportFailure(f parking.Failure, attempt int) { l.term.ReportFailure(f, attempt) }

// logRelease logs the release of a key if it is the last blocked one.
func (l *publishLoop) logRelease(key parking.BlockedKey) {
	if l.term.Blocked.Len() == 1 {
		l.log.Info("relay released its last blocked partition key", "topic", key.Topic, "key", key.PartitionKey)
	}
}

// republish publishes m, a message of a blocked key, with [outbox.HeaderRedriven]. after is the position of any earlier
// message in m's topic and partition. m's skip marker is sent again first, because a subscriber that missed the marker
// would wait for it.
//
// If the broker rejects the message, republish returns the failure. If the broker is unavailable, it backs off and
// returns [parking.ErrPostpone].
func (l *publishLoop) republish(m *eventstore.OutboxMessage, after eventstore.Position, round int) (*parking.Failure, error) {
	previous, err := l.predecessor(m, after)
	if err != nil || l.cfg.isLocal(m.Topic) { // the topic was added to Config.LocalTopics after the key was blocked
		return nil, err
	}
	defer l.queues.clear()
	l.queuedThrough = l.through
	j := job{message: m, topic: m.Topic, partition: m.Partition, position: m.Position, previous: previous}
	refused := l.publishAfterMarker(j, asRedriven)
	l.accepted.record(l.queues)
	if err := l.term.Work.Err(); err != nil || refused == nil {
		l.endOutage()
		return nil, err
	}
	q := l.queues.forPartition(j.partition)
	if q.next == 0 { // the broker rejected the skip marker; it may still accept the message
		q.next, q.tries = 1, 0
		if q.err = l.queues.publishNext(q); q.err == nil {
			l.endOutage()
			return nil, nil
		}
	}
	if errors.Is(q.err.Err, crash.ErrKilled) {
		return new(l.newFailure(&j, eventstore.Permanent, q.err.Err, round)), nil
	}
	cause, kind := l.diagnose(q)
	switch {
	case l.term.Work.Err() != nil:
		return nil, l.term.Work.Err()
	case cause == faultNone:
		l.endOutage()
		return nil, nil
	case cause == faultBroker:
		return nil, l.backOff(refused)
	}
	l.outage.Reset()
	return new(l.newFailure(&j, kind, refused.Err, round)), nil
}

// publishAfterMarker publishes the skip marker of j, and then j itself in the given form. The caller clears the queues.
func (l *publishLoop) publishAfterMarker(j job, as form) *outbox.PublishError {
	for _, j.as = range []form{asSkip, as} {
		l.queues.add(j)
	}
	_, _, refused := l.queues.publishRound(l.term.Work)
	return refused
}

// backOff records that the broker is unavailable and sleeps. It returns [parking.ErrPostpone] unless the term ends.
func (l *publishLoop) backOff(refused *outbox.PublishError) error {
	l.recordOutage(refused)
	if !l.outage.Sleep(l.ctx) {
		return l.ctx.Err()
	}
	return parking.ErrPostpone
}

const (
	// drainPage is how many queued messages of one key are published before other work continues.
	drainPage = 50
	// firstLookback is the range of positions in which the search for a predecessor starts.
	firstLookback = 256
)

// Drain publishes a page of the key's queued messages as redriven, and releases the key if none remain.
func (l *publishLoop) Drain(key parking.BlockedKey) (*parking.Changes, *parking.Failure, error) {
	previous, err := l.publishDiscards(key)
	if errors.Is(err, parking.ErrPostpone) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, err
	}
	after := eventstore.PositionAt(key.First.Ordinal() - 1)
	page, err := l.rows.ReadPage(l.term.Work, protocol.OutboxQuery{
		Topic: key.Topic, Partition: key.Partition, PartitionKey: key.PartitionKey, After: after, UpTo: l.through, Limit: drainPage,
		PageBytes: pagesize.Bytes,
	})
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("outbox: read the queued messages after position %s: %w", after, err)
	case page.Cleaned.After(after) && page.Cleaned.After(key.Previous):
		return nil, nil, lease.Stop(fmt.Errorf("outbox: key %q on topic %q is blocked from position %s, but the outbox is cleaned up to %s: "+
			"rows were removed by hand; find out which, and delete the key from the table parked", key.PartitionKey, key.Topic, key.First, page.Cleaned))
	}
	c := l.pendingChanges()
	for i := range page.Messages {
		m := &page.Messages[i]
		switch f, err := l.republish(m, previous, 1); {
		case f != nil:
			return c, f, nil
		case errors.Is(err, parking.ErrPostpone):
			l.term.Blocked.Postpone(key.Key, l.term.Retrier.Now())
			return nil, nil, l.commit()
		case err != nil:
			return nil, nil, errors.Join(err, l.commit())
		}
		previous = m.Position
		c.Advance(key.Key, m.Position, 1)
		c.SetPrevious(key.Key, m.Position)
	}
	if !page.Through.Before(l.through) {
		c.Release(key.Key)
		l.logRelease(key)
	} else if page.Through.After(after) {
		c.Advance(key.Key, page.Through, 0)
	}
	return nil, nil, l.commit()
}

// publishDiscards announces each of the key's discarded dead letters with a marker. Otherwise a subscriber that has
// received the skip marker would wait forever for the message. It returns the position of the key's last published or
// discarded message. If the broker rejects a marker, the error is [parking.ErrPostpone], and the key's queued messages
// must not be published yet.
func (l *publishLoop) publishDiscards(key parking.BlockedKey) (previous eventstore.Position, err error) {
	previous = key.Previous
	if l.cfg.isLocal(key.Topic) {
		return previous, nil
	}
	rows, _ := l.term.Pool.Work.Query(l.term.Work, l.sql(discardedSQL), l.ref.Name, l.ref.Version, key.Topic, key.PartitionKey,
		key.Previous.Ordinal(), key.First.Ordinal())
	positions, err := pgx.CollectRows(rows, pgx.RowTo[int64])
	if err != nil {
		return previous, fmt.Errorf("outbox: read the discarded dead letters: %w", err)
	}
	for _, position := range positions {
		m := &eventstore.OutboxMessage{Topic: key.Topic, RecordedEvent: eventstore.RecordedEvent{
			Position: eventstore.PositionAt(position), Partition: key.Partition, PartitionKey: key.PartitionKey,
		}}
		if previous, err = l.predecessor(m, previous); err != nil {
			return previous, err
		}
		refused := l.publishAfterMarker(job{message: m, topic: m.Topic, partition: m.Partition, position: m.Position, previous: previous}, asDiscarded)
		l.queues.clear()
		if err := l.term.Work.Err(); err != nil {
			return previous, err
		}
		if refused != nil {
			l.term.Blocked.Postpone(key.Key, l.term.Retrier.Now().Add(parking.PollInterval))
			return previous, l.backOff(refused)
		}
		l.endOutage()
		previous = m.Position
	}
	if len(positions) > 0 {
		l.pendingChanges().SetPrevious(key.Key, previous)
	}
	return previous, nil
}

// predecessor returns the position of the message before m in its topic and partition. after is the position of any
// earlier message there, and limits the search. No query is needed if after is directly before m.
func (l *publishLoop) predecessor(m *eventstore.OutboxMessage, after eventstore.Position) (eventstore.Position, error) {
	last := eventstore.PositionAt(m.Position.Ordinal() - 1)
	for span := int64(firstLookback); after.Before(last); span *= 8 {
		from := eventstore.PositionAt(max(last.Ordinal()-span, after.Ordinal()))
		found, err := l.lastIn(m, from, last)
		if err != nil || !found.IsZero() {
			return found, err
		}
		if from == after {
			break
		}
	}
	return after, nil
}

// lastIn returns the position of the last message of m's topic and partition in (after, upTo], or zero.
func (l *publishLoop) lastIn(m *eventstore.OutboxMessage, after, upTo eventstore.Position) (last eventstore.Position, err error) {
	for after.Before(upTo) {
		page, err := l.rows.ReadPage(l.term.Work, protocol.OutboxQuery{
			Topic: m.Topic, Partition: m.Partition, After: after, UpTo: upTo, Limit: l.cfg.BatchSize, PageBytes: pagesize.Bytes,
		})
		if err != nil {
			return last, fmt.Errorf("outbox: read the message before position %s: %w", m.Position, err)
		}
		if n := len(page.Messages); n > 0 {
			last = page.Messages[n-1].Position
		}
		if !page.Through.After(after) {
			return last, fmt.Errorf("outbox: read the message before position %s: the safe head has not reached it", m.Position)
		}
		after = page.Through
	}
	return last, nil
}

var discardedSQL = `
SELECT position FROM (` + parking.DiscardedSQL("$1", "$2") + `) l
 WHERE topic = $3 AND sequence = $4 AND position > $5 AND position < $6 ORDER BY position`
