package sagamanager

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A hung reaction blocks neither other instances nor replies. Health reports it, and once it can return, its event
// takes effect once.
func TestHungReactionBlocksNoOthers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := script(1)
	d.unblock = make(chan struct{})
	w := newScriptFixture(t, d)
	cfg := fastConfig()
	cfg.Timeout, cfg.RetryBase, cfg.RetryCap = 100*time.Millisecond, 200*time.Millisecond, time.Second
	cfg.Attempts = 100
	m := w.manager(cfg, d)
	w.open("before", "send one")
	w.open("x", "hang")
	w.open("after", "send one")
	stop := w.start(m)
	w.awaitInputs("after", 1, "opened")
	livetest.Eventually(t, "Health reports the hung reaction", func() bool {
		h := m.Health(t.Context())
		return h.Ready && strings.Contains(h.Reason, "saga script events: ") && strings.Contains(h.Reason, "ignore") && strings.Contains(h.Reason, "still run")
	}, func() string { return m.Health(t.Context()).Reason })
	w.sender.reply(commandID("script", "after", 1, "one", 1), flow.ReplyDone)
	w.awaitInputs("after", 1, "opened; reply one done")
	close(d.unblock)
	w.awaitInputs("x", 1, "opened")
	livetest.Eventually(t, "Health has recovered", func() bool {
		h := m.Health(t.Context())
		return h.Ready && h.Reason == ""
	}, func() string { return m.Health(t.Context()).Reason })
	stop()
}

// The timeout also applies to operator actions, and Health reports one that hangs.
func TestHungActionIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	d := script(1)
	d.unblock = make(chan struct{})
	w := newScriptFixture(t, d)
	cfg := fastConfig()
	cfg.Timeout = 100 * time.Millisecond
	m := w.manager(cfg, d)
	w.open("x", "send one")
	w.start(m)
	w.awaitInputs("x", 1, "opened")
	id := w.plan(flow.ActionRetry, "hang", "", "x")
	livetest.Eventually(t, "Health reports the hung action", func() bool {
		h := m.Health(t.Context())
		return !h.Ready && strings.Contains(h.Reason, "saga script manager hung: a definition ignores the end of its context")
	}, func() string { return m.Health(t.Context()).Reason })
	close(d.unblock)
	if got := w.awaitPlan(id); !strings.HasPrefix(got, "1 done") {
		t.Errorf("got plan result %s, want 1 done", got)
	}
	w.awaitInputs("x", 1, "opened; action retry hang")
	livetest.Eventually(t, "Health has recovered", func() bool { return m.Health(t.Context()).Ready })
}
