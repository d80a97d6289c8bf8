package delivery

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// The relay logs one line, with the topic, when it parks a partition key, and one when it releases the key.
func TestRelayLogsParkedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	key := keysIn(3, 64, 1)[0]
	b := newRejectingBroker(rejectPayload(key, "2"))
	var l logBuffer
	for i := 1; i <= 3; i++ {
		w.enqueue("t", key, i, i)
	}
	w.start(w.relay(b, Config{Classify: permanent, Logger: l.logger()}))
	w.waitPublished()
	livetest.Eventually(t, "the parked key is logged", func() bool { return strings.Contains(l.String(), "partition key parked") })
	if text := l.String(); strings.Count(text, "partition key parked") != 1 || !strings.Contains(text, "topic=t ") || !strings.Contains(text, "attempts=1 ") {
		t.Errorf("want one line about the parked key, got %s", text)
	}
	b.acceptAll()
	w.redrive("t", key)
	livetest.Eventually(t, "the release is logged", func() bool { return strings.Contains(l.String(), "partition key released") })
	if text := l.String(); strings.Count(text, "partition key parked")+strings.Count(text, "partition key released") != 2 {
		t.Errorf("want one line each for parking and release, got %s", text)
	}
}

//go:noinline
func panicInPublisher() { panic("hunter2") }

// A panic of the publisher is logged once, with its stack but without its value.
func TestRelayLogsAPanicOfThePublisher(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	key := keysIn(3, 64, 1)[0]
	b := newRejectingBroker(func(r outbox.Received) error {
		if rejectPayload(key, "2")(r) != nil {
			panicInPublisher()
		}
		return nil
	})
	var l logBuffer
	for i := 1; i <= 3; i++ {
		w.enqueue("t", key, i, i)
	}
	w.start(w.relay(b, Config{Classify: permanent, Logger: l.logger()}))
	w.waitPublished()
	const panicked = `msg="handler panicked"`
	livetest.Eventually(t, "the panic is logged", func() bool { return strings.Contains(l.String(), panicked) })
	if text := l.String(); strings.Count(text, panicked) != 1 || !strings.Contains(text, "delivery.panicInPublisher") || strings.Contains(text, "hunter2") {
		t.Errorf("want one line with the stack and without the panic value, got %s", text)
	}
}
