package projection

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// A projection alternates between the log and a topic while events are appended, and loses or duplicates none. It
// leaves the topic with some partitions ahead of others, although the log has only one position.
func TestSwitchBetweenLogAndTopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p, v := strictProjection("switched"), counts("switched_view")
	w := newTopicFixture(t, p, v)
	w.run(w.relay(w.channel, delivery.Config{BatchSize: 20, HeadEvery: longInterval}))
	f := w.traffic()
	f.append(10)
	for round := range max(testscale.N(8), 4) {
		var from consumer.Source = w.store.Log()
		known := f.token.Marks()[0].Position.Ordinal() // later appends have higher positions
		moved := func() bool { return w.checkpointOf(p.Name) > known }
		if round%2 == 1 {
			from = w.subscription(w.channel, delivery.SubscriptionConfig{CatchUp: w.store.Log(), Silence: longInterval})
			moved = func() bool {
				return queryValue[int](w.fixture, "SELECT count(DISTINCT consumer)::int FROM daybook.checkpoints") == 2
			}
		}
		stop := w.run(w.runnerOn(from, Config{BatchSize: 7}, p, v))
		livetest.Eventually(t, "the projections advance", func() bool {
			f.append(3)
			<-time.After(20 * time.Millisecond)
			return moved()
		})
		stop()
		if n := queryValue[int](w.fixture, "SELECT count(*)::int FROM daybook.consumers WHERE consumer IN ($1, $2) AND state <> 'running'", p.Name, v.Name); n != 0 {
			t.Fatalf("round %d: %d projections stopped", round, n)
		}
		f.append(3)
	}
	w.run(w.runnerOn(w.store.Log(), Config{}, p, v))
	f.awaitAndCheck(p, v)
}

// A projection cannot switch between the log and a topic that carries only part of it, or between two such topics.
func TestIncompatibleSourceStopsProjection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ofLog, ofAll, ofSome := strictProjection("of_log"), strictProjection("of_all"), strictProjection("of_some")
	w := newTopicFixture(t, ofLog, ofAll, ofSome)
	w.registerGroup("tests", ofAll)
	w.run(w.relay(w.channel, delivery.Config{}))
	sources := map[string]consumer.Source{
		"the log":            w.store.Log(),
		"topic " + topicAll:  w.subscription(w.channel, delivery.SubscriptionConfig{}),
		"topic " + topicSome: w.subscription(w.channel, delivery.SubscriptionConfig{Topic: topicSome}),
	}
	f := w.traffic()
	for first, p := range map[string]Projection{"the log": ofLog, "topic " + topicAll: ofAll, "topic " + topicSome: ofSome} {
		f.append(10)
		stop := w.run(w.runnerOn(sources[first], Config{}, p))
		w.wait(f.token, p)
		stop()
		seen := "SELECT count(*)::int FROM " + p.Name
		applied := queryValue[int](w.fixture, seen)
		f.append(5)
		for second, from := range sources {
			if first == second {
				continue
			}
			r := w.runnerOn(from, Config{}, p)
			stop := w.run(r)
			reason := w.awaitStopReason(r)
			stop()
			if !strings.Contains(reason, "has followed "+first+" ") || !strings.Contains(reason, "cannot switch to "+second+":") {
				t.Errorf("from %s to %s: got reason %s, want both sources named", first, second, reason)
			}
		}
		if n := queryValue[int](w.fixture, seen); n != applied {
			t.Errorf("the number of applied events changed from %d to %d", applied, n)
		}
		stop = w.run(w.runnerOn(sources[first], Config{}, p)) // the original source still works
		w.awaitCaughtUp(p.Name)
		stop()
		if p.Name == ofSome.Name {
			if n := queryValue[int](w.fixture, seen); n != 0 {
				t.Errorf("applied %d events that are not on the topic", n)
			}
			continue
		}
		f.check(p)
	}
}

// A subscription reports whether it carries the whole log or only its topic.
func TestSubscriptionCarries(t *testing.T) {
	t.Parallel()
	w := newTopicFixture(t)
	whole := w.subscription(w.channel, delivery.SubscriptionConfig{CatchUp: w.store.Log()})
	part := w.subscription(w.channel, delivery.SubscriptionConfig{})
	if got := fmt.Sprintf("%q %q", whole.Carries(), part.Carries()); got != `"" "topic all"` {
		t.Errorf("Carries returned %s, want the whole log and then the topic", got)
	}
}
