package dispatch

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// startWithoutHandlers runs a dispatcher that has no handlers, like an old release. Its lease does not expire during a
// test.
func (f *fixture) startWithoutHandlers(wait time.Duration) *Dispatcher {
	d, err := NewDispatcher(f.pool, Local(f.store.Outbox()), buses.New(buses.Config{}, bus.Idempotent(f.store)), Config{WaitForHandler: wait, Lease: time.Hour})
	livetest.Check(f.t, err)
	f.start(d)
	return d
}

func TestUnknownCommandWaitsForAProcessWithItsHandler(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	old := f.startWithoutHandlers(time.Hour)
	id := f.send(add{"a", 1})
	livetest.Eventually(t, "the old process reports the missing handler", func() bool {
		h := old.Health(t.Context())
		return h.Ready && h.State == "degraded" && strings.Contains(h.Reason, `no handler for command "till.add"`)
	})
	stop := f.start(f.dispatcher(nil, Config{}))
	f.awaitState(id, bus.OperationDone)
	f.wantNumbers("a", 1)
	livetest.Check(t, stop())
	livetest.Eventually(t, "the old process takes over again", func() bool { return old.Health(t.Context()).State == "running" })
}

func TestUnknownCommandFailsAfterWaitForHandler(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const wait = 300 * time.Millisecond
	f.startWithoutHandlers(wait)
	o := f.awaitState(f.send(add{"a", 1}), bus.OperationFailed)
	if o.Code != commands.CodeUnknownType || o.FinishedAt.Sub(o.AcceptedAt) < wait {
		t.Errorf("operation %+v, want an unknown type after at least %v", o, wait)
	}
}
