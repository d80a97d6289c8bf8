package sagamanager

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
)

func (w *scriptFixture) pending(m *Manager) string {
	w.t.Helper()
	work, err := m.Pending(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return work
}

func (w *scriptFixture) awaitIdle(m *Manager) {
	w.t.Helper()
	livetest.Eventually(w.t, "the manager is idle", func() bool { return w.pending(m) == "" },
		func() string { return w.pending(m) + "; " + m.Health(w.t.Context()).Reason })
}

func TestPending(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	finish := func(want string) {
		t.Helper()
		mustEqual(t, w.pending(m), "saga script has "+want)
		defer w.start(m)()
		w.awaitIdle(m)
	}
	mustEqual(t, w.pending(m), "")
	w.open("x", "send one", "timer late 1h")
	finish("unprocessed events or replies")
	w.sender.reply(commandID("script", "x", 1, "one", 1), flow.ReplyDone)
	finish("unprocessed events or replies")
	w.makeTimersDue(1)
	finish("due timers")
	w.plan(flow.ActionPause, "", "", "x")
	finish("a running plan")
	w.poke("x", "script fail")
	finish("unprocessed events or replies")
	w.exec("UPDATE daybook.sagas SET paused_at = NULL")
	finish("buffered inputs")
	mustEqual(t, w.inputs("x", 1), "opened; reply one done; timer late; poked")
	mustEqual(t, w.column("x", 1, "stuck"), flow.DeadLetter) // an exhausted timer is not pending
}

// beforeRead is a source that calls hook before each read.
type beforeRead struct {
	Source
	hook func()
}

func (s beforeRead) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	s.hook()
	return s.Source.ReadPage(ctx, after, f, limit)
}

func TestPendingAfterOutboxCleanup(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const unprocessed = "saga reactor has unprocessed events or replies"
	d := greeters(1, undeclared)[0]
	// setup returns a topic with one message, which the relay has published.
	setup := func(t *testing.T, start outbox.Start) (*scriptFixture, *delivery.Direct) {
		t.Parallel()
		w := newScriptFixture(t, d)
		w.store = livetest.Store(t, w.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
		w.open("one")
		w.must(registry.Register(t.Context(), w.pool, registry.Ref{Name: "outbox-relay", Version: 1}, registry.Spec{Kind: "relay", Segments: 1, Start: w.position(1)}))
		topic, err := delivery.NewDirect(w.store.Outbox(), delivery.SubscriptionConfig{Topic: "all", Group: "sagas", StartAt: start})
		w.must(err)
		return w, topic
	}
	clean := func(w *scriptFixture) {
		report, err := w.store.Outbox().Clean(w.t.Context(), time.Microsecond)
		w.must(err)
		mustEqual(w.t, report.Cleaned.Ordinal(), 1)
	}
	manager := func(w *scriptFixture, source Source) *Manager {
		m, err := newTestManager(w.pool, source, w.sender, fastConfig(), d)
		w.must(err)
		return m
	}

	t.Run("the checkpoint moves during the call", func(t *testing.T) {
		w, topic := setup(t, outbox.AtBeginning)
		m := manager(w, beforeRead{topic, sync.OnceFunc(func() {
			mustEqual(t, w.runGreeters(topic, d), "one")
			clean(w)
		})})
		mustEqual(t, w.pending(m), unprocessed)
		mustEqual(t, w.pending(m), "")
	})
	t.Run("the saga will start at the head", func(t *testing.T) {
		w, topic := setup(t, outbox.AtHead)
		clean(w)
		mustEqual(t, w.pending(manager(w, topic)), unprocessed)
		mustEqual(t, w.runGreeters(topic, d), "")
	})
	t.Run("the saga has lost messages", func(t *testing.T) {
		w, topic := setup(t, outbox.AtBeginning)
		clean(w)
		m := manager(w, topic)
		defer w.start(m)()
		w.awaitValue("the saga stops", "stopped", "SELECT state FROM daybook.consumers WHERE consumer = 'saga-reactor'")
		if _, err := m.Pending(t.Context()); !errors.Is(err, outbox.ErrLost) {
			t.Errorf("got %v, want outbox.ErrLost", err)
		}
	})
}
