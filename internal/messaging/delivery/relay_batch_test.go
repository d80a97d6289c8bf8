package delivery

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// callBroker passes the messages of each call to a function.
type callBroker func(topic string, messages []*message.Message) error

func (b callBroker) Publish(topic string, messages ...*message.Message) error {
	return b(topic, messages)
}

func (callBroker) Close() error { return nil }

// interleavedQueue returns one queue with the positions 1 to 200, which alternate between two partitions and are on two
// topics each.
func interleavedQueue(b callBroker) *queueSet {
	s := newQueueSet(1, newEncoder(testEpoch, "daybook"), b, silentWatchdog())
	s.allowBatches(500, func(string) int { return 500 })
	for i := range int64(200) {
		for _, topic := range []string{"a", "b"} {
			m := &eventstore.OutboxMessage{Topic: topic}
			m.ID = uuid.New()
			m.Type = "test.sent"
			m.ContentType = "text/plain"
			m.Partition = int(i % 2)
			m.Position = eventstore.PositionAt(i + 1)
			s.add(job{message: m, topic: topic, partition: m.Partition, position: m.Position, previous: eventstore.PositionAt(max(i-1, 0))})
		}
	}
	return s
}

func TestInterleavedChainsArePublishedInBatches(t *testing.T) {
	t.Parallel()
	var recorded recordingBroker
	calls := 0
	messages, _, err := interleavedQueue(func(topic string, messages []*message.Message) error {
		calls++
		return recorded.Publish(topic, messages...)
	}).publishRound(t.Context())
	if stored := checkChains(t, recorded.all()); err != nil || messages != 400 || stored != 400 || calls != 4 {
		t.Errorf("%d calls stored %d messages and counted %d (error %v), want 400 in 4 calls", calls, stored, messages, err)
	}
}

// Batches fail at random, whole or after a part. Only position 151 of topic b also fails alone.
func TestErrorOfABatchBlamesNoMessage(t *testing.T) {
	t.Parallel()
	errBatch := errors.New("the batch is refused")
	errMessage := errors.New("the message is refused")
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		recorded := recordingBroker{before: func(topic string, got outbox.Received) error {
			if topic == "b" && got.Position.Ordinal() == 151 {
				return errMessage
			}
			return nil
		}}
		messages, _, err := interleavedQueue(func(topic string, messages []*message.Message) error {
			switch {
			case len(messages) == 1:
				return recorded.Publish(topic, messages...)
			case random.IntN(4) == 0:
				return errBatch
			case random.IntN(10) == 0:
				panic(errBatch)
			}
			for i, msg := range messages {
				if random.IntN(30) == 0 || recorded.Publish(topic, msg) != nil {
					return &broker.PartialError{Accepted: i, Err: errBatch}
				}
			}
			return nil
		}).publishRound(t.Context())
		if err == nil || err.Err != errMessage || err.Position.Ordinal() != 151 || err.Attempt != 1 {
			t.Errorf("seed %d: got %v, want the first refusal of position 151", seed, err)
		}
		if stored := checkChains(t, recorded.all()); stored != messages || stored < 301 {
			t.Errorf("seed %d: %d messages are stored and %d counted, want the same number from 301 on", seed, stored, messages)
		}
	}
}
