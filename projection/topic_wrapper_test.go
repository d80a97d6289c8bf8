package projection

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

func TestWrappersThatHideMethodsAreReported(t *testing.T) {
	t.Parallel()
	whole, ofRows, ofSource := strictProjection("whole"), strictProjection("of_rows"), strictProjection("of_source")
	w := newTopicFixture(t, whole, ofRows, ofSource)
	var wholeLog, rowsLog, sourceLog, relayLog livetest.LogBuffer
	type rows struct{ outbox.Rows }
	subscribe := func(rows outbox.Rows, log *livetest.LogBuffer) *outbox.Subscription {
		s, err := outbox.NewSubscription(rows, w.channel, outbox.SubscriptionConfig{Topic: topicAll, Group: "tests", Logger: log.Logger()})
		livetest.Check(t, err)
		return s
	}
	f := w.traffic()
	f.append(3)
	w.run(w.runnerOn(struct{ *outbox.Subscription }{subscribe(w.store.Outbox(), &wholeLog)}, Config{}, whole))
	w.run(w.runnerOn(subscribe(rows{w.store.Outbox()}, &rowsLog), Config{}, ofRows))
	w.run(w.runnerOn(struct{ Source }{subscribe(w.store.Outbox(), &sourceLog)}, Config{}, ofSource))
	for _, p := range []Projection{whole, ofRows, ofSource} {
		w.wait(f.token, p)
	}
	relay, err := outbox.NewRelay(w.pool, rows{w.store.Outbox()}, w.channel, outbox.Config{Logger: relayLog.Logger()})
	livetest.Check(t, err)
	w.run(relay)
	livetest.Eventually(t, "the relay has started", func() bool { return relayLog.String() != "" })

	for log, method := range map[*livetest.LogBuffer]string{&rowsLog: "TimelineStart", &relayLog: "TimelineStart", &sourceLog: "Begin"} {
		if n := strings.Count(log.String(), "no method "+method); n != 1 {
			t.Errorf("got %d warnings about %s, want 1:\n%s", n, method, log)
		}
	}
	if strings.Contains(wholeLog.String(), "no method") {
		t.Errorf("a wrapper with all methods was reported:\n%s", &wholeLog)
	}
}
