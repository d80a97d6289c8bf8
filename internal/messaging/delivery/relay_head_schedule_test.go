package delivery

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The test runs the default head schedule on a simulated clock, with messages in random partitions followed by an idle
// day.
func TestHeadCounts(t *testing.T) {
	t.Parallel()
	const partitions = 64
	for name, c := range map[string]struct {
		messages int
		every    time.Duration
		most     int
	}{
		"one per second": {10, time.Second, 20}, "one per second for an hour": {3600, time.Second, 7200},
		"20 per second": {769, 50 * time.Millisecond, 76}, "1000 per second": {130_000, time.Millisecond, 200}, "idle": {},
	} {
		t.Run(name, func(t *testing.T) {
			var through eventstore.Position
			now, random, chains := time.Unix(0, 0), rand.New(rand.NewPCG(1, 1)), newChains(0, partitions-1)
			schedule := newHeadSchedule(now, chains, Config{}, partitions, through)
			schedule.setTopics(now, []string{"t"})
			unconfirmed := map[int]bool{}
			wait := func(d time.Duration) (heads int) {
				now = now.Add(d)
				for at := schedule.dueAt(through); !at.IsZero() && !at.After(now); at = schedule.dueAt(through) {
					heads += schedule.queue(at, through, func(j job) { delete(unconfirmed, j.partition) })
				}
				return heads
			}
			heads := 0
			for i := range c.messages {
				through = eventstore.PositionAt(int64(i + 1))
				page := []eventstore.OutboxMessage{{Topic: "t", RecordedEvent: eventstore.RecordedEvent{Position: through, Partition: random.IntN(partitions)}}}
				schedule.observe(now, page)
				chains.link(&page[0])
				unconfirmed[page[0].Partition] = true
				heads += wait(c.every)
			}
			heads += wait(topicQuiet)
			t.Logf("%d heads for %d messages", heads, c.messages)
			if heads > c.most {
				t.Errorf("want at most %d heads", c.most)
			}
			if len(unconfirmed) > 1 { // no head can follow the last position of the log
				t.Errorf("no head follows the last message of partitions %v", unconfirmed)
			}
			wait(slowRoundEvery)
			for s := range chains.behind("t", through) {
				t.Errorf("no round reached partition %d", s.partition)
			}
			if n := wait(24 * time.Hour); n != 0 {
				t.Errorf("got %d heads while idle, want none", n)
			}
		})
	}
}

// An inbox detects a lost last message by the head that names it, also if the relay was replaced in between.
func TestHeadFollowsTheLastMessage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, b := newRelayFixture(t), &recordingBroker{}
	w.subscribeTo("t")
	stop := w.start(w.relay(b, Config{}))
	w.send(1, "t", 3)
	w.waitPublished()
	stop()
	w.start(w.relay(b, Config{}))
	w.send(1, "t", 40)
	w.append("foreign", "f", 1)
	w.waitPublished()
	for _, m := range b.messages() {
		livetest.Eventually(t, "a head names the message", func() bool {
			return slices.ContainsFunc(b.heads(), func(h record) bool { return h.Partition == m.Partition && h.Previous == m.Position })
		})
	}
	if messages, heads := checkChains(t, b.all()), len(b.heads()); messages != 2 || heads != 2 {
		t.Errorf("got %d messages and %d heads, want 2 of each", messages, heads)
	}
}
