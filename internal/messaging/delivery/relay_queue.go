package delivery

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/outbox"
)

// job is one message for Publish. If its message is nil, it publishes a head message.
type job struct {
	message            *eventstore.OutboxMessage
	topic              string
	partition          int
	position, previous eventstore.Position
	as                 form
	done               bool // already published in a batch or as a probe, or dropped
}

// form selects how a job's message is published.
type form uint8

const (
	asOriginal  form = iota
	asSkip           // a skip marker instead of the message
	asRedriven       // the message, flagged as out of order
	asDiscarded      // a marker which announces that the message was discarded
)

// isMessage reports whether j publishes the message itself, rather than a head message or skip marker.
func (j job) isMessage() bool { return j.message != nil && (j.as == asOriginal || j.as == asRedriven) }

// publishQueue holds a page's jobs for some of the partitions, and makes one call of Publish at a time. A job that fails
// stays at the front.
type publishQueue struct {
	jobs            []job
	next            int
	tries           int                  // attempts of the next job
	batchFailure    batchFailure         // of the previous call
	batchLimit      int                  // jobs in the next call: 1 after a failure, and doubled by each success
	messages, heads int                  // accepted in this round; heads counts head messages and skip markers
	accepted        []topicAccept        // topics on which the broker accepted a job in this round
	err             *outbox.PublishError // why the round ended early

	mu       sync.Mutex
	inFlight publishCall // guarded by mu, because the watchdog reads it
}

// publishCall describes a call of Publish that has not returned yet.
type publishCall struct {
	topic    string
	position eventstore.Position
	began    time.Time // zero if there is no call
}

func (q *publishQueue) setInFlight(c publishCall) {
	q.mu.Lock()
	q.inFlight = c
	q.mu.Unlock()
}

// queueSet publishes a page through several queues in parallel. Each partition maps to one queue, which keeps it in
// order. Only oldestCall is safe for concurrent use.
type queueSet struct {
	encoder    *encoder
	publisher  message.Publisher
	maxBatch   int                    // 0 if the publisher takes one message at a time
	topicBatch func(topic string) int // nil if maxBatch is 0
	all        []*publishQueue
	ctx        context.Context // of the current round; written only between rounds
	busy       sync.WaitGroup  // queues running in this round
	watchdog   *watchdog
	fallbacks  *fallbackLog
	notes      crash.Notes
	allowance  crash.Allowance // of rounds with notes
	roundNoted bool            // one note covers all messages of the current round
}

// newQueueSet returns n queues for a new lease term, and attaches the segment's watchdog to them.
func newQueueSet(n int, e *encoder, publisher message.Publisher, w *watchdog) *queueSet {
	s := &queueSet{encoder: e, publisher: publisher, watchdog: w, fallbacks: &fallbackLog{log: w.log, inARow: map[string]int{}}}
	for range n {
		s.all = append(s.all, &publishQueue{})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queues = s
	return s
}

func (s *queueSet) forPartition(partition int) *publishQueue {
	return s.all[uint(partition)%uint(len(s.all))]
}

func (s *queueSet) add(j job) {
	q := s.forPartition(j.partition)
	q.jobs = append(q.jobs, j)
}

// oldestCall returns the longest-running call of Publish, if there is one.
func (s *queueSet) oldestCall() (oldest publishCall, ok bool) {
	for _, q := range s.all {
		q.mu.Lock()
		c := q.inFlight
		q.mu.Unlock()
		if !c.began.IsZero() && (!ok || c.began.Before(oldest.began)) {
			oldest, ok = c, true
		}
	}
	return oldest, ok
}

func (s *queueSet) clear() {
	for _, q := range s.all {
		clear(q.jobs) // release the messages
		q.jobs, q.next, q.tries, q.err = q.jobs[:0], 0, 0, nil
	}
}

// publishRound runs every queue until it is empty or a job fails. It returns the number of accepted messages and heads,
// and the error with the lowest position. The last non-empty queue runs on the calling goroutine, so a page that uses
// one queue starts no goroutine.
func (s *queueSet) publishRound(ctx context.Context) (messages, heads int, err *outbox.PublishError) {
	s.ctx = ctx
	s.watchdog.begin()
	defer s.watchdog.end()
	defer s.noteRound()()
	var last *publishQueue
	for _, q := range s.all {
		q.messages, q.heads, q.err, q.accepted = 0, 0, nil, q.accepted[:0]
		if q.next == len(q.jobs) {
			continue
		}
		if other := last; other != nil {
			s.busy.Go(func() { s.drain(other) })
		}
		last = q
	}
	if last != nil {
		s.drain(last)
	}
	s.busy.Wait()
	for _, q := range s.all {
		messages, heads = messages+q.messages, heads+q.heads
		if q.err != nil && (err == nil || q.err.Position.Before(err.Position)) {
			err = q.err
		}
	}
	if err != nil { // the page is not committed, so a crash would repeat all its rounds
		s.allowance = crash.Allowance{}
	}
	return messages, heads, err
}

// watched reports whether calls of the publisher need notes; see package crash.
func (s *queueSet) watched() bool { return crash.Watched(s.notes.Pool) }

// notedRounds is the number of successful rounds in a row that get notes after a crash. Retries always do.
const notedRounds = 8

// noteRound stores one note for the messages of a round. If they include a suspect, send notes each of them instead.
func (s *queueSet) noteRound() (end func()) {
	var ids []crash.ID
	retries := false
	if s.watched() {
		for _, q := range s.all {
			for _, j := range q.jobs[q.next:] {
				if j.isMessage() && !j.done {
					ids = append(ids, j.crashID())
					retries = retries || j.as == asRedriven
				}
			}
		}
	}
	if len(ids) > 0 && !retries && !s.allowance.Take(s.notes.Pool, 1, notedRounds) {
		s.roundNoted = true // so that send stores no note either
		return func() { s.roundNoted = false }
	}
	if len(ids) > 1 {
		if end, err := s.notes.Begin(s.ctx, ids...); err == nil {
			s.roundNoted = true
			return func() { s.roundNoted = false; end() }
		}
	}
	return func() {}
}

// crashID includes the topic, because an event has the same ID on each of its topics.
func (j job) crashID() crash.ID { return crash.IDOf(append([]byte(j.topic), j.message.ID[:]...)) }

// drain runs q until it is empty, or a job fails that was published alone.
func (s *queueSet) drain(q *publishQueue) {
	for q.err = nil; q.next < len(q.jobs) && q.err == nil; {
		if q.jobs[q.next].done {
			q.next++
			continue
		}
		var accepted bool
		if batch := s.nextBatch(q); len(batch) > 1 {
			accepted = s.sendBatch(q, batch)
		} else {
			q.err = s.publishNext(q)
			accepted = q.err == nil
			if accepted && q.batchFailure.err != nil {
				s.fallbacks.sentAlone(q.batchFailure)
			}
			q.batchFailure = batchFailure{}
		}
		if accepted {
			q.batchLimit = min(2*q.batchLimit, s.maxBatch)
		} else {
			q.batchLimit = 1
		}
	}
}

// publishNext publishes the next job of q. No other goroutine may be running q.
func (s *queueSet) publishNext(q *publishQueue) *outbox.PublishError {
	j := q.jobs[q.next]
	err := s.ctx.Err()
	if err == nil {
		q.tries++
		err = s.send(q, j)
	}
	if err != nil {
		refused := &outbox.PublishError{Topic: j.topic, Partition: j.partition, Position: j.position, Attempt: q.tries, Err: err}
		if j.isMessage() {
			refused.ID = j.message.ID
		}
		return refused
	}
	q.tries = 0
	q.next++
	return nil
}

// send publishes j, which need not be the next job, and counts it in q.
func (s *queueSet) send(q *publishQueue, j job) error {
	if j.isMessage() && !s.roundNoted && s.watched() {
		end, err := s.notes.Begin(s.ctx, j.crashID())
		if err != nil {
			return err
		}
		defer end()
	}
	q.setInFlight(publishCall{j.topic, j.position, time.Now()})
	err := s.publish(j)
	q.setInFlight(publishCall{})
	if err != nil {
		return err
	}
	q.countAccepted(j)
	return nil
}

func (q *publishQueue) countAccepted(j job) {
	if j.isMessage() {
		q.messages++
	} else {
		q.heads++
	}
	i := slices.IndexFunc(q.accepted, func(t topicAccept) bool { return t.topic == j.topic })
	if i < 0 {
		i, q.accepted = len(q.accepted), append(q.accepted, topicAccept{topic: j.topic})
	}
	q.accepted[i].at = time.Now()
}

// publish encodes j and calls the publisher. It encodes on every attempt, because a publisher may modify the message.
func (s *queueSet) publish(j job) (err error) {
	ctx, span := s.ctx, instrument.Span{}
	if j.isMessage() {
		ctx, span = instrument.From(ctx).StartSend(ctx, j.message)
	}
	defer span.End(&err)
	defer consumer.Recover(&err, "the publisher", "")
	return s.publisher.Publish(j.topic, s.encode(ctx, j))
}

func (s *queueSet) encode(ctx context.Context, j job) (msg *message.Message) {
	switch {
	case j.message != nil && j.as == asOriginal:
		msg = s.encoder.encode(*j.message, j.previous)
	case j.as == asSkip:
		msg = s.encoder.encodeSkip(*j.message, j.previous)
	case j.as == asRedriven:
		msg = s.encoder.encodeRedriven(*j.message, j.previous)
	case j.as == asDiscarded:
		msg = s.encoder.encodeDiscarded(*j.message, j.previous)
	default:
		msg = s.encoder.encodeHead(j.topic, j.partition, j.position, j.previous)
	}
	msg.SetContext(ctx)
	return msg
}
