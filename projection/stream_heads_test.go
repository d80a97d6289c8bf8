package projection

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// filteringPublisher reports success for every message, and publishes those that pass.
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

// Tokens are met and the checkpoint advances in all partitions although no head arrives.
func TestStreamAdvancesWithoutHeads(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := gone("gone")
	w := newStreamWorld(t, v)
	s := w.subscription(w.channel, outbox.SubscriptionConfig{Topic: topicSome, Silence: far})
	w.follow(s, Config{}, v)
	var heads atomic.Int64
	w.run(w.relay(filteringPublisher{w.channel, func(kind outbox.Kind) bool {
		if kind == outbox.KindHead {
			heads.Add(1)
		}
		return kind != outbox.KindHead
	}}, outbox.Config{}))
	const events = 10
	for i := range events {
		w.wait(w.append(fmt.Sprint(i), removed{1}, added{1}), v) // the second event is not on the topic
	}
	w.passed(v.Name)
	if rows, stats := len(rowsOf(w.world, v)), s.Stats(); rows != events || heads.Load() > events || stats.Filled+stats.Silences > 0 {
		t.Errorf("%d rows, %d heads, %+v", rows, heads.Load(), stats)
	}
}

// The relay's checkpoint never moves a partition past a message that the broker lost.
func TestStreamDoesNotAdvancePastALostMessage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := gone("gone")
	w := newStreamWorld(t, v)
	w.follow(w.subscription(w.channel, outbox.SubscriptionConfig{Topic: topicSome, Silence: far}), Config{}, v)
	w.run(w.relay(filteringPublisher{w.channel, func(kind outbox.Kind) bool { return kind == outbox.KindHead }}, outbox.Config{}))
	w.wait(w.append("s", added{1}), v)
	w.wait(w.append("s", removed{7}, added{1}), v)
	if row := rowsOf(w.world, v)["s"]; row.Sum != -7 {
		t.Errorf("the row is %+v", row)
	}
}
