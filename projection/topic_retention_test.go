package projection

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// outboxRows returns the number of rows in the outbox.
func (w *topicFixture) outboxRows() int {
	w.t.Helper()
	return queryValue[int](w.fixture, "SELECT count(*)::int FROM daybook.outbox")
}

func (w *topicFixture) clean(retention time.Duration) {
	w.t.Helper()
	if report, err := w.store.Outbox().Clean(context.Background(), retention); err != nil || len(report.Lost) > 0 {
		w.t.Fatalf("clean: %+v %v", report, err)
	}
}

func (w *topicFixture) groupState(group string) string {
	w.t.Helper()
	return queryValue[string](w.fixture, "SELECT coalesce((SELECT state FROM daybook.subscribers WHERE group_name = $1), '')", group)
}

// appendNumbers appends one event for each number from first to last, spread over 20 streams, and returns their merged
// token.
func (w *topicFixture) appendNumbers(first, last int64) (all eventstore.Token) {
	w.t.Helper()
	for n := first; n <= last; n++ {
		var err error
		if all, err = all.Merge(w.append("s"+string(rune('a'+n%20)), added{n})); err != nil {
			w.t.Fatal(err)
		}
	}
	return all
}

func oneTo(n int64) (all []int64) {
	for i := int64(1); i <= n; i++ {
		all = append(all, i)
	}
	return all
}

// The outbox retains a row until every group has consumed it.
func TestTopicRetainsRowsForEveryGroup(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	steady, resting := loggingProjection("steady"), loggingProjection("resting")
	w := newTopicFixture(t, steady, resting)
	w.run(w.relay(w.channel, delivery.Config{}))
	w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Group: "steady"}), Config{}, steady)
	stop := w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Group: "resting"}), Config{}, resting)
	w.wait(w.appendNumbers(1, 20), steady, resting)
	w.awaitCaughtUp("resting")
	stop()
	w.wait(w.appendNumbers(21, 50), steady)
	w.awaitCaughtUp("steady")
	w.awaitPublished()
	w.clean(time.Hour)
	if n := w.outboxRows(); n != 30 {
		t.Errorf("%d rows are left, want the 30 that one group has not consumed", n)
	}
	w.follow(w.subscription(w.channel, delivery.SubscriptionConfig{Group: "resting"}), Config{}, resting)
	w.wait(w.appendNumbers(51, 51), steady, resting)
	w.awaitCaughtUp("steady")
	w.awaitCaughtUp("resting")
	w.awaitPublished()
	w.clean(time.Hour)
	if n := w.outboxRows(); n > 1 { // the last row stays to mark the end of the log
		t.Errorf("%d rows are left, want at most 1", n)
	}
	for _, p := range []Projection{steady, resting} {
		if diff := gocmp.Diff(oneTo(51), sorted(loggedValues(w.fixture, p.Name))); diff != "" {
			t.Errorf("%s: %s", p.Name, diff)
		}
	}
}

// A group that is down for longer than the retention is reported as lost, and stops delaying the cleanup. It recovers
// if it can catch up from the log. Otherwise it stops without skipping messages. The same applies to consumers that
// first start after the cleanup.
func TestTopicGroupIsLostAfterRetention(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const retention = 4 * time.Second // much longer than a busy machine delays a consumer
	steady, whole, part := loggingProjection("steady"), loggingProjection("whole"), loggingProjection("part")
	firstWhole, firstPart, firstHead := loggingProjection("first_whole"), loggingProjection("first_part"), loggingProjection("first_head")
	w := newTopicFixture(t, steady, whole, part, firstWhole, firstPart, firstHead)
	var lines livetest.LogBuffer
	w.run(w.relay(w.channel, delivery.Config{CleanEvery: 100 * time.Millisecond, Retention: retention, Logger: lines.Logger()}))
	subscribe := func(p Projection, catchUp consumer.Source, start outbox.Start) *delivery.Subscription {
		return w.subscription(w.channel, delivery.SubscriptionConfig{Group: "of_" + p.Name, CatchUp: catchUp, StartAt: start})
	}
	w.follow(subscribe(steady, nil, 0), Config{}, steady)
	stopWhole := w.follow(subscribe(whole, w.store.Log(), 0), Config{}, whole)
	stopPart := w.follow(subscribe(part, nil, 0), Config{}, part)
	w.wait(w.appendNumbers(1, 10), steady, whole, part)
	w.awaitCaughtUp("whole")
	w.awaitCaughtUp("part")
	stopWhole()
	stopPart()
	checkpoint := w.checkpointOf("part")
	token := w.appendNumbers(11, 30)
	w.wait(token, steady)
	for _, name := range []string{"whole", "part"} {
		group := "of_" + name
		livetest.Eventually(t, group+" is lost", func() bool { return w.groupState(group) == "lost" })
		waited := queryValue[float64](w.fixture, `SELECT extract(epoch FROM s.since - (SELECT min(recorded_at) FROM daybook.events WHERE position > $2))::float8
			FROM daybook.subscribers s WHERE group_name = $1`, group, w.checkpointOf(name))
		if waited < retention.Seconds() {
			t.Errorf("%s is lost after %.3f s, before the retention is over", group, waited)
		}
	}
	livetest.Eventually(t, "the rows are gone", func() bool { return w.outboxRows() <= 1 })
	for _, name := range []string{"whole", "part"} {
		livetest.Eventually(t, "the log names "+name, func() bool { return strings.Contains(lines.String(), "group=of_"+name+" consumer="+name+" version=1") })
	}

	w.follow(subscribe(whole, w.store.Log(), 0), Config{}, whole)
	w.follow(subscribe(firstWhole, w.store.Log(), 0), Config{}, firstWhole)
	w.wait(token, whole, firstWhole)
	for _, p := range []Projection{part, firstPart} {
		s := subscribe(p, nil, 0)
		r := w.runnerOn(s, Config{}, p)
		w.run(r)
		reason := w.awaitStopReason(r)
		for _, want := range []string{"outbox:", `"of_` + p.Name + `"`, `"` + p.Name + `"`, `"` + topicAll + `"`, "cleanup removed"} {
			if !strings.Contains(reason, want) {
				t.Errorf("%s: the reason lacks %s: %s", p.Name, want, reason)
			}
		}
		stopped := mustBe[*StoppedError](t, NewWaiter(w.pool, WaiterConfig{}).WaitFor(t.Context(), token, p))
		if stopped.State != "stopped" || stopped.Reason != reason {
			t.Errorf("%s: WaitFor returned %v, want the reason from Health", p.Name, stopped)
		}
		_, err := s.ReadPage(t.Context(), eventstore.PositionAt(w.checkpointOf(p.Name)), eventstore.Filter{}, 10)
		if !errors.Is(err, outbox.ErrLost) || mustBe[*outbox.LostError](t, err).Group != "of_"+p.Name {
			t.Errorf("%s: ReadPage returned %v, want a LostError for the group", p.Name, err)
		}
	}
	if at := w.checkpointOf("part"); at != checkpoint {
		t.Errorf("the checkpoint of part moved from %d to %d", checkpoint, at)
	}
	if at := w.checkpointOf("first_part"); at != 0 {
		t.Errorf("the checkpoint of first_part is %d, want 0", at)
	}
	w.follow(subscribe(firstHead, nil, outbox.AtHead), Config{}, firstHead)
	w.awaitCaughtUp("first_head")
	w.wait(w.appendNumbers(31, 35), steady, whole, firstWhole, firstHead)
	for name, want := range map[string][]int64{
		"steady": oneTo(35), "whole": oneTo(35), "first_whole": oneTo(35), "part": oneTo(10), "first_part": nil, "first_head": oneTo(35)[30:],
	} {
		got := loggedValues(w.fixture, name)
		if len(got) == 0 {
			got = nil
		}
		if diff := gocmp.Diff(want, sorted(got)); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}
