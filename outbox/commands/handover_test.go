package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// startOld runs a dispatcher without handlers. Its lease does not expire during a test.
func (w *world) startOld(wait time.Duration) *Dispatcher {
	d, err := NewDispatcher(w.pool, Local(w.store.Outbox()), bus.New(bus.Config{}, bus.Idempotent(w.store)), Config{WaitForHandler: wait, Lease: time.Hour})
	livetest.Check(w.t, err)
	w.start(d)
	return d
}

func TestUnknownCommandWaitsForAProcessWithItsHandler(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	old := w.startOld(time.Hour)
	id := w.send(add{"a", 1})
	livetest.Eventually(t, "the old process stands by and says why", func() bool {
		h := old.Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, `no handler for command "till.add"`)
	})
	stop := w.start(w.dispatcher(nil, Config{}))
	w.ends(id, bus.OperationDone)
	w.wantNumbers("a", 1)
	livetest.Check(t, stop())
	livetest.Eventually(t, "the old process takes over again", func() bool { return old.Health(t.Context()).State == "running" })
}

func TestUnknownCommandFailsAfterWaitForHandler(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const wait = 300 * time.Millisecond
	w.startOld(wait)
	o := w.ends(w.send(add{"a", 1}), bus.OperationFailed)
	if o.Code != CodeUnknownType || o.FinishedAt.Sub(o.AcceptedAt) < wait {
		t.Errorf("operation %+v, want an unknown type after at least %v", o, wait)
	}
}
