package delivery

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// failureState is the part of a publishLoop that tracks outages and blocked keys.
type failureState struct {
	changes       *parking.Changes  // changes to blocked keys that the next commit stores, or nil
	failed        []parking.Failure // failures to report once that commit has succeeded
	outage        backoff.Exponential
	queuedThrough eventstore.Position // everything up to here is published or queued
	extraKeys     int                 // how far this page may exceed MaxParked; see limitPage
	readAt        time.Time           // when the outbox was last polled because of readWhileRetrying
}

// handleFailures handles the error of each stopped queue. It returns nil when all queues can continue.
func (l *publishLoop) handleFailures(ctx context.Context, through eventstore.Position) error {
	recovered := false
	for _, q := range l.queues.all {
		for q.err != nil {
			cause, kind := l.diagnose(q)
			switch cause {
			case faultNone:
				q.err = nil
			case faultBroker:
				if recovered { // the next round retries the remaining queues together, without a delay for each
					q.err = nil
				} else if err := l.awaitBroker(ctx, q, through); err != nil {
					return err
				}
				recovered = q.err == nil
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

// yieldToRedrive returns an error if the segment is at its limit of blocked keys and an operator has redriven or
// discarded a dead letter. The relay cannot process that request in the middle of a page. The error ends the lease
// term, and the next term handles the request first.
func (l *publishLoop) yieldToRedrive() error {
	if !l.atKeyLimit() {
		return nil
	}
	if due, err := l.term.Retrier.RedriveDue(l.term.Work); !due {
		return err
	}
	return errors.New("outbox: blocked partition keys have reached Config.MaxParked: restarting the segment to run redrives first")
}

// cannotBlock reports whether Config.MaxParked prevents the relay from blocking the key of a rejected job. It reports
// false if that key is already blocked.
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
// head message or skip marker, it is dropped and no key is blocked.
func (l *publishLoop) blockKey(q *publishQueue, cause fault, kind eventstore.FailureKind) {
	j := &q.jobs[q.next]
	refused := q.err
	q.tries = 0
	if !j.isMessage() {
		j.done = true // safe to drop: the partition's next message also tells consumers how far it is published
		if j.message == nil {
			l.heads.rescheduleRejected(time.Now(), j.topic, j.partition)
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
		// A blocked key holds back only the messages from key.First on.
		if key, blocked := l.term.Blocked.Get(keyOf(m)); blocked && !m.Position.Before(key.First) {
			j.as = asSkip
			l.pendingChanges().Skip(key.Key, m.Position)
		}
	}
	if !l.cfg.isLocal(m.Topic) { // link has recorded the message even for a local topic; otherwise subscriptions would consider that topic empty
		l.queues.add(j)
	}
}

// fault is the diagnosed cause of a publish error.
type fault uint8

const (
	faultNone    fault = iota // a retry succeeded
	faultBroker               // the broker is unavailable, so the segment waits
	faultTopic                // the broker rejects everything on this topic
	faultMessage              // the broker rejects this message
)

// topicAccept records when the broker last accepted a job on a topic.
type topicAccept struct {
	topic string
	at    time.Time
}

// acceptTimes records when the broker last accepted a job on each topic, across all segments of a relay.
type acceptTimes struct {
	router broker.Router

	mu sync.Mutex
	at map[string]time.Time
}

// isOther reports whether a and b are different topics of one broker. The success of another broker says nothing about an
// outage.
func (t *acceptTimes) isOther(a, b string) bool {
	return a != b && t.router.Index(a) == t.router.Index(b)
}

func (t *acceptTimes) record(queues *queueSet) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, q := range queues.all {
		for _, accept := range q.accepted {
			if t.at == nil {
				t.at = map[string]time.Time{}
			}
			if accept.at.After(t.at[accept.topic]) {
				t.at[accept.topic] = accept.at
			}
		}
	}
}

// otherTopicSince reports whether the broker accepted a job after at, on any topic but except.
func (t *acceptTimes) otherTopicSince(except string, at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for topic, when := range t.at {
		if t.isOther(topic, except) && when.After(at) {
			return true
		}
	}
	return false
}

// otherTopics returns up to maxProbeTopics other topics on which the broker has accepted a job.
func (t *acceptTimes) otherTopics(topic string) []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var all []string
	for o := range t.at {
		if t.isOther(o, topic) && len(all) < maxProbeTopics {
			all = append(all, o)
		}
	}
	return all
}

// maxProbeTopics limits the probes of other topics that one diagnosis sends.
const maxProbeTopics = 3

// diagnose finds the cause of the failure of q's next job. It asks the classifier of the job's broker if there is one,
// and probes the broker otherwise.
func (l *publishLoop) diagnose(q *publishQueue) (fault, eventstore.FailureKind) {
	j := q.jobs[q.next]
	if classifier := l.brokers.of(j.topic).classify; classifier != nil {
		kind := l.classify(classifier, q.err.Err)
		switch {
		case kind == eventstore.Environment || l.cannotBlock(&j):
			return faultBroker, eventstore.Environment
		case !j.isMessage(): // a head message or skip marker is dropped instead of retried
			return faultTopic, kind
		}
		return faultMessage, kind
	}
	began := time.Now()
	if q.tries == 1 { // retry once, in case an idle connection was broken
		if q.err = l.queues.publishNext(q); q.err == nil {
			return faultNone, eventstore.Transient
		}
	}
	switch {
	case l.cannotBlock(&j):
	case j.isMessage() && l.probe(q, j):
		// The broker accepted the probe. Try the message once more, in case an outage has just ended.
		if q.err = l.queues.publishNext(q); q.err == nil {
			return faultNone, eventstore.Transient
		}
		return faultMessage, eventstore.Transient
	case l.acceptsOtherTopics(q, j, began):
		return faultTopic, eventstore.Transient
	}
	return faultBroker, eventstore.Environment
}

// classify calls classifier. A panic counts as an outage, so that it blocks no key.
func (l *publishLoop) classify(classifier eventstore.Classifier, err error) (kind eventstore.FailureKind) {
	defer func() {
		if p := recover(); p != nil {
			l.log.Error("Config.Classify panicked: the relay waits instead", "panic", safetext.DescribePanic(p), "stack", safetext.PanicStack())
			kind = eventstore.Environment
		}
	}()
	return classifier(err)
}

// probe publishes a harmless message on the topic and partition of the rejected job j, and reports whether the broker
// accepted it. The probe is a head message at the position just before j. If another message has that position, the
// probe is j's skip marker instead.
func (l *publishLoop) probe(q *publishQueue, j job) bool {
	p := job{message: j.message, topic: j.topic, partition: j.partition, position: j.position, previous: j.previous, as: asSkip}
	if before := eventstore.PositionAt(j.position.Ordinal() - 1); j.previous.Before(before) {
		p = job{topic: j.topic, partition: j.partition, position: before, previous: j.previous}
	}
	return l.queues.send(q, p) == nil
}

// acceptsOtherTopics reports whether the broker accepts messages on a topic other than j's. If the broker has accepted
// none since began, the method tests it: it publishes a queued job of another topic early, or else a head message.
func (l *publishLoop) acceptsOtherTopics(q *publishQueue, j job, began time.Time) bool {
	if l.accepted.otherTopicSince(j.topic, began) {
		return true
	}
	probes := 0
	for i := q.next + 1; i < len(q.jobs) && probes < maxProbeTopics; i++ {
		other := &q.jobs[i]
		if other.done || !l.accepted.isOther(other.topic, j.topic) || !l.firstOfChain(q, i) {
			continue
		}
		probes++
		if l.queues.send(q, *other) == nil {
			other.done = true
			return true
		}
	}
	for _, topic := range l.accepted.otherTopics(j.topic) {
		if head, ok := l.probeHead(topic, j.partition); ok && l.queues.send(q, head) == nil {
			return true
		}
	}
	return false
}

// probeHead returns a head message that can be published on topic as a probe. A head message needs a position after the
// last message of its partition. If the given partition has no such position, probeHead tries the segment's other
// partitions.
func (l *publishLoop) probeHead(topic string, partition int) (head job, ok bool) {
	for p := l.first - 1; p <= min(l.last, l.rows.Partitions()-1); p++ {
		head = job{topic: topic, partition: p}
		if p < l.first {
			head.partition = partition
		}
		if head.position, head.previous = l.chainExtent(topic, head.partition); head.previous.Before(head.position) {
			return head, true
		}
	}
	return head, false
}

// firstOfChain reports whether job i is the first unpublished job of its topic and partition.
func (l *publishLoop) firstOfChain(q *publishQueue, i int) bool {
	return !slices.ContainsFunc(q.jobs[q.next:i], func(o job) bool {
		return !o.done && o.topic == q.jobs[i].topic && o.partition == q.jobs[i].partition
	})
}

// chainExtent returns the position up to which a topic and partition are published, and the position of their last
// published message. It must not be called while a queue is publishing.
func (l *publishLoop) chainExtent(topic string, partition int) (position, previous eventstore.Position) {
	q := l.queues.forPartition(partition)
	for _, o := range q.jobs[q.next:] {
		if !o.done && o.topic == topic && o.partition == partition {
			return eventstore.PositionAt(o.position.Ordinal() - 1), o.previous
		}
	}
	return l.queuedThrough, l.chains.at(topic, partition).tail
}
