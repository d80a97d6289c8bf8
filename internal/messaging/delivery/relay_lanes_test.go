package delivery

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// wideBroker asks for 64 lanes.
type wideBroker struct{ message.Publisher }

func (wideBroker) SmallMessageLanes() int { return 64 }

// stalledBroker counts the calls of Publish, which return when their context ends.
type stalledBroker struct {
	nopBroker
	calls atomic.Int64
}

func (b *stalledBroker) Publish(_ string, messages ...*message.Message) error {
	b.calls.Add(1)
	<-messages[0].Context().Done()
	return messages[0].Context().Err()
}

func TestRelayLimitsMessagesInFlight(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	for _, c := range []struct {
		wide              bool
		lanes, size, want int
	}{{false, 0, 300, 8}, {false, 0, 1 << 20, 8}, {true, 0, 300, 64}, {true, 0, 16 << 10, 32}, {true, 0, 1 << 20, 8}, {true, 3, 300, 3}, {true, 20, 1 << 20, 20}} {
		b := &stalledBroker{}
		var p message.Publisher = b
		if c.wide {
			p = wideBroker{b}
		}
		synctest.Test(t, func(t *testing.T) {
			r, payload := w.relay(p, Config{Lanes: c.lanes}), make([]byte, c.size)
			for range 100 {
				msg := message.NewMessage("id", payload)
				msg.SetContext(t.Context())
				go func() { _ = r.publisher.Publish("events", msg) }() // fails when the test ends
			}
			synctest.Wait()
			if got := b.calls.Load(); got != int64(c.want) {
				t.Errorf("%+v: got %d messages in flight", c, got)
			}
		})
	}
}

// Each attempt outside a round is preceded by a delay, so a segment should need only one to resume all of its queues.
func TestRelayResumesAllQueuesTogetherAfterAnOutage(t *testing.T) {
	t.Parallel()
	w := newRelayFixture(t)
	const partitions = 16 // of the first segment
	for p := range partitions {
		w.send(1, "events", p)
	}
	var calls atomic.Int64
	b := &recordingBroker{before: func(string, outbox.Received) error {
		if calls.Add(1) <= partitions {
			return errors.New("unavailable")
		}
		return nil
	}}
	attempts := &attemptCounter{}
	w.start(w.relay(wideBroker{b}, Config{Observer: attempts, Classify: func(error) eventstore.FailureKind { return eventstore.Environment }}))
	w.waitPublished()
	if got := attempts.n.Load(); got != 3 {
		t.Errorf("got %d attempts, want the failed round, one retry and one more round", got)
	}
}

type attemptCounter struct {
	eventstore.NopObserver
	n atomic.Int64
}

func (c *attemptCounter) ObservePublish(eventstore.PublishObservation) { c.n.Add(1) }
