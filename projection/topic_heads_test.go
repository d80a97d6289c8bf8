package projection

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// filteringPublisher reports success for every message, but publishes only the kinds that pass accepts.
type filteringPublisher struct {
	message.Publisher
	pass func(kind outbox.Kind) bool
}

func (p filteringPublisher) Publish(topic string, messages ...*message.Message) error {
	if !p.pass(outbox.Kind(messages[0].Metadata[outbox.HeaderKind])) {
		return nil
	}
	return p.Publisher.Publish(topic, messages...)
}

// Waits succeed and the checkpoint advances in all partitions, even if no head message arrives.
func TestTopicAdvancesWithoutHeadMessages(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := removalCounts("gone")
	w := newTopicFixture(t, v)
	s := w.subscription(w.channel, delivery.SubscriptionConfig{Topic: topicSome, Silence: longInterval})
	w.follow(s, Config{}, v)
	var heads atomic.Int64
	w.run(w.relay(filteringPublisher{w.channel, func(kind outbox.Kind) bool {
		if kind == outbox.KindHead {
			heads.Add(1)
		}
		return kind != outbox.KindHead
	}}, delivery.Config{}))
	const events = 10
	for i := range events {
		w.wait(w.append(fmt.Sprint(i), removed{1}, added{1}), v) // the second event is not on the topic
	}
	w.awaitCaughtUp(v.Name)
	if rows, stats := len(rowsOf(w.fixture, v)), s.Stats(); rows != events || heads.Load() > events || stats.Filled+stats.Silences > 0 {
		t.Errorf("got %d rows, %d head messages, stats %+v; want 10 rows, at most 10 heads and no outbox reads", rows, heads.Load(), stats)
	}
}

// The relay's checkpoint never moves a partition past a message that the broker lost.
func TestTopicDoesNotSkipLostMessage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := removalCounts("gone")
	w := newTopicFixture(t, v)
	w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Topic: topicSome, Silence: longInterval}), Config{}, v)
	w.run(w.relay(filteringPublisher{w.channel, func(kind outbox.Kind) bool { return kind == outbox.KindHead }}, delivery.Config{}))
	w.wait(w.append("s", added{1}), v)
	w.wait(w.append("s", removed{7}, added{1}), v)
	if row := rowsOf(w.fixture, v)["s"]; row.Sum != -7 {
		t.Errorf("got row %+v, want the sum -7", row)
	}
}
