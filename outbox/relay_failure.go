package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// failureState is the part of a publishLoop that tracks outages and blocked keys.
type failureState struct {
	changes       *parking.Changes  // for the next commit, or nil
	failed        []parking.Failure // reported after that commit
	outage        backoff.Exponential
	queuedThrough eventstore.Position // everything up to here is published or queued
	extraKeys     int                 // keys allowed beyond MaxParked, because the messages of one position stay together
	redriving     bool                // the last task was a redrive item
	readAt        time.Time           // of the last read that readWhileRetrying caused
}

// handleFailures handles the error of each stopped queue. It returns nil when all queues can continue.
func (l *publishLoop) handleFailures(ctx context.Context, through eventstore.Position) error {
	for _, q := range l.queues.all {
		for q.err != nil {
			cause, kind := l.diagnose(q)
			switch cause {
			case faultNone:
				q.err = nil
			case faultBroker:
				if err := l.awaitBroker(ctx, q, through); err != nil {
					return err
				}
			default:
				l.outage.Reset()
				l.blockKey(q, cause, kind)
				q.err = nil
			}
		}
	}
	return nil
}

// awaitBroker backs off and then retries the failed job of q once. It leaves the result in q.err.
func (l *publishLoop) awaitBroker(ctx context.Context, q *publishQueue, through eventstore.Position) error {
	l.recordOutage(q.err)
	if err := l.yieldToRedrive(); err != nil {
		return err
	}
	if !l.outage.Sleep(ctx) {
		return ctx.Err()
	}
	if err := l.term.Check(); err != nil {
		return err
	}
	began, messages, heads := time.Now(), q.messages, q.heads
	q.err = l.queues.publishNext(q)
	observation := eventstore.PublishObservation{Messages: q.messages - messages, Heads: q.heads - heads, Through: through, Duration: time.Since(began)}
	if q.err != nil {
		observation.Err = q.err
	} else {
		l.outage.Reset()
		l.accepted.record(l.queues)
	}
	l.cfg.Observer.ObservePublish(observation)
	return l.term.Work.Err()
}

// yieldToRedrive ends the lease term if the segment is at its limit of blocked keys and an operator has redriven or
// discarded a dead letter. The relay cannot process that request in the middle of a page.
func (l *publishLoop) yieldToRedrive() error {
	if !l.atKeyLimit() {
		return nil
	}
	if due, err := l.term.Retrier.RedriveDue(l.term.Work); !due {
		return err
	}
	return errors.New("outbox: blocked partition keys have reached Config.MaxParked: restarting the segment to run redrives first")
}

// cannotBlock reports whether the limit of blocked keys prevents blocking a rejected job. A key that is already blocked
// does not count again.
func (l *publishLoop) cannotBlock(j *job) bool {
	if !l.atKeyLimit() {
		return false
	}
	if !j.isMessage() {
		return true
	}
	_, blocked := l.term.Blocked.Get(keyOf(j.message))
	return !blocked
}

// atKeyLimit reports whether the segment has reached Config.MaxParked.
func (l *publishLoop) atKeyLimit() bool { return l.keysLeft()+l.extraKeys <= 0 }

// keysLeft returns how many more partition keys may be blocked.
func (l *publishLoop) keysLeft() int {
	n := l.term.Blocked.Len()
	if l.changes != nil {
		n += l.changes.Added()
	}
	return l.cfg.MaxParked - n
}

// blockKey blocks the partition key of q's next job, and turns the key's queued jobs into skip markers. If the job is a
// head or a marker, it is abandoned instead.
func (l *publishLoop) blockKey(q *publishQueue, cause fault, kind eventstore.FailureKind) {
	j := &q.jobs[q.next]
	refused := q.err
	q.tries = 0
	if !j.isMessage() {
		j.done = true // the next message of the chain reveals the same progress
		if j.message == nil {
			l.heads.refused(time.Now(), j.topic, j.partition)
		}
		return
	}
	f := l.newFailure(j, kind, refused.Err, 1)
	if l.term.Blocked.Len() == 0 {
		l.log.Warn("relay blocked a partition key; other keys continue", "topic", j.topic, "key", f.Message.PartitionKey, "reason", parking.ReasonOf(refused))
	}
	c := l.pendingChanges()
	c.Park(f)
	l.failed = append(l.failed, f)
	j.as, j.done = asSkip, cause == faultTopic
	key := parking.Key{Topic: j.topic, PartitionKey: f.Message.PartitionKey}
	for i := q.next + 1; i < len(q.jobs); i++ {
		if o := &q.jobs[i]; !o.done && o.message != nil && keyOf(o.message) == key {
			o.as = asSkip
			c.Skip(key, o.position)
		}
	}
}

// newFailure returns the record of a rejected message, with its next retry scheduled.
func (l *publishLoop) newFailure(j *job, kind eventstore.FailureKind, err error, round int) parking.Failure {
	m := j.message.RecordedEvent
	m.PartitionKey = partitionKeyOf(*j.message)
	return l.term.Retrier.Schedule(parking.Failure{
		Topic: j.topic, Message: m, Previous: j.previous, Kind: kind, Err: err, Handler: "publish " + j.topic + " " + m.Type,
	}, round)
}

func keyOf(m *eventstore.OutboxMessage) parking.Key {
	return parking.Key{Topic: m.Topic, PartitionKey: partitionKeyOf(*m)}
}

// pendingChanges returns the changes to blocked keys that the next commit stores.
func (l *publishLoop) pendingChanges() *parking.Changes {
	if l.changes == nil {
		l.changes = l.term.Blocked.Change()
	}
	return l.changes
}

// enqueue adds m to the queue of its partition, as a skip marker if its partition key is blocked.
func (l *publishLoop) enqueue(m *eventstore.OutboxMessage) {
	j := job{message: m, topic: m.Topic, partition: m.Partition, position: m.Position, previous: l.chains.link(m)}
	if l.term.Blocked.Len() > 0 {
		// Messages before key.First are not in the blocked key's queue.
		if key, blocked := l.term.Blocked.Get(keyOf(m)); blocked && !m.Position.Before(key.First) {
			j.as = asSkip
			l.pendingChanges().Skip(key.Key, m.Position)
		}
	}
	if !l.cfg.isLocal(m.Topic) { // a local topic is still chained, or subscriptions would consider it empty
		l.queues.add(j)
	}
}
