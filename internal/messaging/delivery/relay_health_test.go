package delivery

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// A relay is not ready while a call of Publish hangs, although nothing has failed.
func TestRelayHealthWhilePublishDoesNotReturn(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	entered, release := make(chan struct{}), make(chan struct{})
	var blocks atomic.Bool
	b := &recordingBroker{before: func(string, outbox.Received) error {
		if blocks.CompareAndSwap(true, false) {
			entered <- struct{}{}
			<-release
		}
		return nil
	}}
	var lines logBuffer
	r := w.relay(b, Config{Logger: lines.logger(), slowCallLimit: 50 * time.Millisecond})
	w.send(1, "o", 1)
	w.start(r)
	w.waitPublished()
	if h := r.Health(t.Context()); !h.Ready || h.State != "running" {
		t.Fatalf("idle relay: got %+v, want ready and running", h)
	}
	for round := 1; round <= 2; round++ {
		blocks.Store(true)
		began := time.Now()
		w.send(1, "o", 1)
		<-entered
		livetest.Eventually(t, "the relay is not ready", func() bool { return !r.Health(t.Context()).Ready })
		h := r.Health(t.Context())
		if h.State != "waiting" || !strings.Contains(h.Reason, `on topic "o" has not returned for `) || !strings.Contains(h.Reason, "give the publisher a timeout") ||
			h.Since.Before(began) || time.Since(h.Since) < 50*time.Millisecond {
			t.Errorf("got %+v, want waiting for the publisher", h)
		}
		livetest.Eventually(t, "the slow call is logged", func() bool { return strings.Count(lines.String(), "relay waits for the publisher") == round })
		release <- struct{}{}
		w.waitPublished()
		livetest.Eventually(t, "the relay is ready", func() bool { return r.Health(t.Context()).Ready })
		livetest.Eventually(t, "the recovery is logged", func() bool {
			return strings.Count(lines.String(), "level=INFO msg=\"relay no longer waits for the publisher\"") == round
		})
	}
	if got := strings.Count(lines.String(), "level=WARN msg=\"relay waits for the publisher\""); got != 2 {
		t.Errorf("got %d warnings, want 2:\n%s", got, &lines)
	}
}

func TestRelayWatchdogDefaultLimit(t *testing.T) {
	t.Parallel()
	if limit := (Config{}).withDefaults().slowCallLimit; limit != 5*time.Second {
		t.Errorf("got limit %v, want 5s", limit)
	}
}

func TestShutdownErrorOfARelay(t *testing.T) {
	t.Parallel()
	err := wrapShutdown(&consumer.ShutdownError{Consumers: []string{`"outbox-relay"`}})
	var late *outbox.ShutdownError
	if !errors.As(err, &late) || len(late.Consumers) != 1 {
		t.Errorf("got %v, want a ShutdownError", err)
	}
	for _, want := range []string{"outbox: run: ", `the publisher of "outbox-relay" has not returned`, "timeout"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v does not contain %q", err, want)
		}
	}
	if err := wrapShutdown(nil); err != nil {
		t.Error(err)
	}
}

func TestPublishErrorNamesItsSubject(t *testing.T) {
	t.Parallel()
	m := typicalEvent()
	broker := &recordingBroker{before: func(string, outbox.Received) error { return errors.New("rejected") }}
	for _, c := range []struct {
		job  job
		want string
	}{
		{job{}, "head or skip marker"},
		{job{message: &m}, "message " + m.ID.String()},
		{job{message: &m, as: asRedriven}, "message " + m.ID.String()},
		{job{message: &m, as: asSkip}, "head or skip marker"},
		{job{message: &m, as: asDiscarded}, "head or skip marker"},
	} {
		queues := newQueueSet(1, newEncoder(testEpoch, "daybook"), broker, silentWatchdog())
		c.job.topic, c.job.position = m.Topic, m.Position
		queues.add(c.job)
		_, _, err := queues.publishRound(t.Context())
		if want := "outbox: publish " + c.want + " on topic"; err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want prefix %q", err, want)
		}
	}
}

func silentWatchdog() *watchdog {
	return &watchdog{limit: defaultSlowCall, log: slog.New(slog.DiscardHandler)}
}
