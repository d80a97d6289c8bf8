package delivery

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// maxBatchBytes limits the payloads of one call of Publish, unless it has a single message.
const maxBatchBytes = 1 << 20

// allowBatches lets the queues pass up to n messages to one call of Publish; see [broker.BatchPublisher]. ofTopic
// returns the limit of a topic's broker, which may be lower.
func (s *queueSet) allowBatches(n int, ofTopic func(string) int) {
	s.maxBatch, s.topicBatch = n, ofTopic
	for _, q := range s.all {
		q.batchLimit = n
	}
}

// nextBatch returns the next job of q and those that follow it in its topic and partition. With fewer than two, the next
// job must be published alone.
func (s *queueSet) nextBatch(q *publishQueue) (batch []*job) {
	if q.batchLimit < 2 || q.tries > 0 || !s.roundNoted && s.watched() { // a suspect of a crash needs its own note
		return nil
	}
	first := &q.jobs[q.next]
	size, limit := 0, min(q.batchLimit, s.topicBatch(first.topic))
	for i := q.next; i < len(q.jobs) && len(batch) < limit; i++ {
		j := &q.jobs[i]
		if j.done || j.partition != first.partition || j.topic != first.topic {
			continue
		}
		if j.isMessage() {
			size += len(j.message.Data)
		}
		if size > maxBatchBytes || j.as == asRedriven || j.as == asDiscarded {
			break
		}
		batch = append(batch, j)
	}
	return batch
}

// sendBatch marks the jobs that the broker accepts as done, and reports whether it accepted all. It returns no error,
// because that of a batch says nothing about any one message.
func (s *queueSet) sendBatch(q *publishQueue, batch []*job) bool {
	spans := make([]instrument.Span, len(batch))
	q.setInFlight(publishCall{batch[0].topic, batch[0].position, time.Now()})
	err := s.publishBatch(batch, spans)
	q.setInFlight(publishCall{})
	q.batchFailure = batchFailure{batch[0].topic, err}
	accepted := 0
	if err == nil {
		s.fallbacks.sentBatch(batch[0].topic)
		accepted = len(batch)
	} else if partial, ok := errors.AsType[*broker.PartialError](err); ok {
		accepted = partial.Accepted
	}
	for i, j := range batch {
		result := err
		if i < accepted {
			result = nil
			j.done = true
			q.countAccepted(*j)
		}
		spans[i].End(&result)
	}
	return err == nil
}

// publishBatch starts the spans of the messages, and calls the publisher.
func (s *queueSet) publishBatch(batch []*job, spans []instrument.Span) (err error) {
	defer consumer.Recover(&err, "the publisher", "")
	if err := s.ctx.Err(); err != nil {
		return err
	}
	messages := make([]*message.Message, len(batch))
	for i, j := range batch {
		ctx := s.ctx
		if j.isMessage() {
			ctx, spans[i] = instrument.From(ctx).StartSend(ctx, j.message)
		}
		messages[i] = s.encode(ctx, *j)
	}
	return s.publisher.Publish(batch[0].topic, messages...)
}
