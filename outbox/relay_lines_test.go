package outbox

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The relay logs a line when a partition key parked, with its topic, and one when it is released.
func TestRelayLogsWhatItParks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayWorld(t)
	key := keysOf(3, 64, 1)[0]
	b := newPicky(isNumber(key, "2"))
	var l relayLines
	for i := 1; i <= 3; i++ {
		w.enqueue("t", key, i, i)
	}
	w.start(w.relay(b, Config{Classify: permanent, Logger: l.logger()}))
	w.sent()
	livetest.Eventually(t, "the parked sequence is logged", func() bool { return strings.Contains(l.String(), "partition key parked") })
	if text := l.String(); strings.Count(text, "partition key parked") != 1 || !strings.Contains(text, "topic=t ") || !strings.Contains(text, "attempts=1 ") {
		t.Errorf("the log is %s", text)
	}
	b.mend()
	w.redrive("t", key)
	livetest.Eventually(t, "the release is logged", func() bool { return strings.Contains(l.String(), "partition key released") })
	if text := l.String(); strings.Count(text, "partition key parked")+strings.Count(text, "partition key released") != 2 {
		t.Errorf("the log is %s", text)
	}
}

//go:noinline
func runsIntoIt() { panic("hunter2") }

// A publisher that panics at one message: where that came from is logged once, and not what it said.
func TestRelayLogsAPanicOfThePublisher(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayWorld(t)
	key := keysOf(3, 64, 1)[0]
	b := newPicky(func(r Received) error {
		if isNumber(key, "2")(r) != nil {
			runsIntoIt()
		}
		return nil
	})
	var l relayLines
	for i := 1; i <= 3; i++ {
		w.enqueue("t", key, i, i)
	}
	w.start(w.relay(b, Config{Classify: permanent, Logger: l.logger()}))
	w.sent()
	const panicked = `msg="handler panicked"`
	livetest.Eventually(t, "it is logged", func() bool { return strings.Contains(l.String(), panicked) })
	if text := l.String(); strings.Count(text, panicked) != 1 || !strings.Contains(text, "outbox.runsIntoIt") || strings.Contains(text, "hunter2") {
		t.Errorf("the log is %s", text)
	}
}
