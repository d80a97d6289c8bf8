package consumer

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// scriptedReasons is a Spec.StandbyReason that returns its reasons in order, and then repeats the last one.
type scriptedReasons struct {
	mu   sync.Mutex
	list []string
	n    int
}

func (a *scriptedReasons) next(context.Context, pgsql.Conn) (string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.n++
	reason := a.list[0]
	if len(a.list) > 1 {
		a.list = a.list[1:]
	}
	return reason, nil
}

func (a *scriptedReasons) set(list ...string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list, a.n = list, 0
}

func (a *scriptedReasons) calls() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.n
}

// A worker with a standby reason reports it and does not take the lease. If the reason appears only after the takeover,
// the worker releases the lease without applying an event.
func TestStandbyReason(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	w.append("a", "1")
	var a scriptedReasons
	a.set("too old")
	worker := New(Spec{Ref: testRef, Applier: w, StandbyReason: a.next}, w.store.Log(), Config{Lease: 400 * time.Millisecond, Timeout: DefaultTimeout})
	w.run(worker)
	const takeovers, owned, seen = "SELECT epoch FROM daybook.segments", "SELECT count(*) FROM daybook.segments WHERE owner <> ''", "SELECT count(*) FROM seen"
	livetest.Eventually(t, "StandbyReason is called repeatedly", func() bool { return a.calls() > 2 })
	if s := worker.Status(); s.State != lease.Standby || s.Reason != "too old" {
		t.Errorf("got state %s with reason %q, want standby with the scripted reason", s.State, s.Reason)
	}
	if n := queryValue[int](w, takeovers); n != 0 {
		t.Errorf("got %d takeovers, want 0", n)
	}
	a.set("", "too old by now")
	livetest.Eventually(t, "StandbyReason is called after the takeover", func() bool { return a.calls() > 2 })
	if n := queryValue[int](w, takeovers); n != 1 {
		t.Errorf("got %d takeovers, want 1", n)
	}
	if n := queryValue[int](w, owned) + queryValue[int](w, seen); n != 0 {
		t.Error("the worker still owns the segment, or has applied an event")
	}
	// A transaction that creates a standby reason also fences the segment, so the owner's batch cannot commit.
	a.set("")
	livetest.Eventually(t, "the first event is applied", func() bool { return queryValue[int](w, seen) == 1 })
	a.set("too old again")
	w.exec("UPDATE daybook.segments SET owner = '', epoch = epoch + 1, expires_at = '-infinity'")
	w.append("a", "2")
	livetest.Eventually(t, "the worker stands by", func() bool { return worker.Status().Reason == "too old again" })
	if n := queryValue[int](w, seen); n != 1 {
		t.Errorf("got %d applied events, want 1", n)
	}
}
