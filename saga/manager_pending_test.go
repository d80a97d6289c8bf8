package saga

import (
	"testing"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/livetest"
)

func (w *scriptWorld) pending(m *Manager) string {
	w.t.Helper()
	work, err := m.Pending(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	return work
}

func (w *scriptWorld) awaitIdle(m *Manager) {
	w.t.Helper()
	livetest.Eventually(w.t, "the manager is idle", func() bool { return w.pending(m) == "" },
		func() string { return w.pending(m) + "; " + m.Health(w.t.Context()).Reason })
}

func TestPending(t *testing.T) {
	t.Parallel()
	w := newScriptWorld(t, script(1))
	m := w.manager(quick(), script(1))
	finish := func(want string) {
		t.Helper()
		mustEqual(t, w.pending(m), "saga script has "+want)
		defer w.start(m)()
		w.awaitIdle(m)
	}
	mustEqual(t, w.pending(m), "")
	w.open("x", "send one", "timer late 1h")
	finish("unprocessed events or replies")
	w.post.reply(idOf("script", "x", 1, "one", 1), flow.ReplyDone)
	finish("unprocessed events or replies")
	w.overdue(1)
	finish("due timers")
	w.plan(flow.ActionPause, "", "", "x")
	finish("a running plan")
	w.poke("x", "script fail")
	finish("unprocessed events or replies")
	w.exec("UPDATE daybook.sagas SET paused_at = NULL")
	finish("buffered inputs")
	mustEqual(t, w.log("x", 1), "opened; reply one done; timer late; poked")
	mustEqual(t, w.column("x", 1, "stuck"), flow.DeadLetter) // an exhausted timer is not pending
}
