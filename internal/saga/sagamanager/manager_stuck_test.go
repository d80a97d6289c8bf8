package sagamanager

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A stuck instance is logged, counted, and reported by Health until it recovers.
func TestStuckInstancesAreReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	var out livetest.LogBuffer
	cfg := fastConfig()
	cfg.Logger = out.Logger()
	m := w.manager(cfg, script(1))
	w.start(m)
	healthy := func() bool { h := m.Health(t.Context()); return h.Ready && h.State == "running" }
	livetest.Eventually(t, "the manager is ready", healthy)
	const line = "level=ERROR msg=\"a saga instance is stuck: run `daybook saga why`\" saga=script "
	w.open("x", "stick")
	livetest.Eventually(t, "x is counted", func() bool { return m.Totals(runtime.Stuck)[0] == 1 })
	livetest.Eventually(t, "Health reports the stuck instance", func() bool {
		h := m.Health(t.Context())
		return h.Ready && h.State == "degraded" && h.Reason == "saga script manager: 1 instance is stuck and needs an operator: see `daybook saga list NAME --stuck`" && !h.Since.IsZero()
	}, func() string { return m.Health(t.Context()).Reason })
	w.poke("x") // it stays stuck
	w.awaitInputs("x", 1, "opened; poked")
	w.open("y", "script fail")
	livetest.Eventually(t, "y is counted", func() bool { return m.Totals(runtime.Stuck)[0] == 2 })
	livetest.Eventually(t, "Health counts two", func() bool { return strings.Contains(m.Health(t.Context()).Reason, "2 instances are stuck") })
	w.exec("UPDATE daybook.sagas SET version = 7 WHERE key = 'x'; UPDATE daybook.sagas SET stuck = '' WHERE key = 'x'")
	w.poke("x")
	livetest.Eventually(t, "x is counted again", func() bool { return m.Totals(runtime.Stuck)[0] == 3 })
	lines := slices.DeleteFunc(strings.SplitAfter(out.String(), "\n"), func(l string) bool { return !strings.Contains(l, line) })
	if len(lines) != 3 || !strings.Contains(lines[0], "key=x run=1 reason=dead_letter") || !strings.Contains(lines[1], "key=y run=1 reason=dead_letter") ||
		!strings.Contains(lines[2], "key=x run=1 reason=handler_missing") {
		t.Errorf("want one log line for each time an instance became stuck, got:\n%s", strings.Join(lines, ""))
	}
	w.exec("UPDATE daybook.sagas SET version = 1 WHERE key = 'x'")
	w.awaitValue("the buffered inputs", "0", "SELECT held::text FROM daybook.sagas WHERE key = 'x'")
	w.exec("UPDATE daybook.timers SET name = replace(name, 'do fail', 'do complete')")
	w.awaitPlan(w.plan(flow.ActionRetry, "nothing", "", "y"))
	livetest.Eventually(t, "Health has recovered", healthy, func() string { return m.Health(t.Context()).Reason })
}
