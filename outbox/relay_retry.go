package outbox

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// readWhileRetrying is how often a relay with blocked keys reads the outbox without being woken.
const readWhileRetrying = 50 * time.Millisecond

// retrying reports whether a key is blocked or more redrive items may be due.
func (l *publishLoop) retrying() bool { return l.term.Blocked.Len() > 0 || l.redriving }

// nextRetry returns when to call retryBlocked again, or zero if there is nothing to wait for.
func (l *publishLoop) nextRetry() time.Time {
	if !l.retrying() {
		return time.Time{}
	}
	return l.term.Retrier.WakeAt(parking.PollInterval)
}

// retryBlocked runs one retry, redrive or drain, if one is due. It reports whether that made progress, which it does not
// while the broker is unavailable.
func (l *publishLoop) retryBlocked() (progress bool, err error) {
	if !l.retrying() {
		return false, nil
	}
	task, ok, err := l.term.Retrier.Next(l.term.Work)
	l.redriving = task.Item != nil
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
	// After an operator's action, Key.Previous may be earlier than the predecessor.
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

// republish publishes a message of a blocked key as redriven. after is an earlier message of its topic and partition.
// The skip marker is sent again first, because a subscriber that missed it would wait for it.
//
// If the broker rejects the message, republish returns the failure. If the broker is unavailable, it backs off and
// returns [parking.ErrPostpone].
func (l *publishLoop) republish(m *eventstore.OutboxMessage, after eventstore.Position, round int) (*parking.Failure, error) {
	previous, err := l.predecessor(m, after)
	if err != nil || l.cfg.isLocal(m.Topic) { // a local topic was blocked before it became local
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
	if q.next == 0 { // the marker was rejected, but only the answer to the message counts
		q.next, q.tries = 1, 0
		if q.err = l.queues.publishNext(q); q.err == nil {
			l.endOutage()
			return nil, nil
		}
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

// publishAfterMarker publishes the skip marker of j, and then j in another form. The caller clears the queues.
func (l *publishLoop) publishAfterMarker(j job, as form) *PublishError {
	for _, j.as = range []form{asSkip, as} {
		l.queues.add(j)
	}
	_, _, refused := l.queues.publishRound(l.term.Work)
	return refused
}

// backOff records that the broker is unavailable and sleeps. It returns [parking.ErrPostpone] unless the term ends.
func (l *publishLoop) backOff(refused *PublishError) error {
	l.recordOutage(refused)
	if !l.outage.Sleep(l.ctx) {
		return l.ctx.Err()
	}
	return parking.ErrPostpone
}
