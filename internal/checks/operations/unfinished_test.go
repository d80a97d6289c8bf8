package operations

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

// The tests of this file take one feature's unfinished work through what the story cannot do to it.

// A suspension postpones the timers of sagas by real time, which would change the rest of the story.
func TestHeldTimersOutlastSuspensionAndErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	s := acme.shop()
	acme.mustSend("ann", acme.newDeposit("ann", "first")) // lets the erasure rebuild statements, as in the story
	ids := []string{"fold", "key"}
	for _, id := range ids {
		acme.holdOrder(id, Regret{FailsIn: id})
	}
	wantHeld := func(when string) {
		t.Helper()
		w.outside.advanceTo(w.outside.now().Sub(midnight) + time.Hour) // outlasts the suspension
		w.catchUp()
		for _, id := range ids {
			if held, err := acme.waitsForLetter(id); !held {
				t.Fatalf("%s, order %s does not wait for its dead letter: %v", when, id, err)
			}
		}
	}
	wantHeld("at first")
	acme.must(s.Tenants().Suspend(t.Context(), acme.name, "operator", "ticket 8"))
	wantHeld("during the suspension")
	acme.must(s.Tenants().Resume(t.Context(), acme.name, "operator", "ticket 8"))
	wantHeld("after the suspension")

	// The erasure removes the reason for the hold while the tenant's timers cannot run.
	acme.must(s.Tenants().Suspend(t.Context(), acme.name, "operator", "ticket 8"))
	_, err := s.Forget(acme.ctx(), "ann", "support", "ticket 6")
	acme.must(err)
	if n := livetest.QueryValue[int](t, s.pool, "SELECT count(*) FROM daybook.timers WHERE error LIKE 'order-%'"); n > 0 {
		t.Errorf("%d timers keep their errors", n)
	}
	acme.must(s.Tenants().Resume(t.Context(), acme.name, "operator", "ticket 8"))
	wantHeld("after the erasure")

	acme.redriveRegrets()
	w.catchUp()
	for _, id := range ids {
		e, err := sagaadmin.Explain(t.Context(), s.pool, "checkout", acme.sagaKey(id))
		if err != nil || e.State != "compensated" || len(e.Timers) > 0 {
			t.Errorf("order %s: got %q with the timers %v, %v; want it compensated", id, e, e.Timers, err)
		}
	}
}

// A timer must not repeat the call that has hung, even when an erasure has removed the dead letter's errors.
func TestHeldTimerAvoidsAnEventThatHangs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	acme.mustSend("ann", acme.newDeposit("ann", "first")) // lets the erasure rebuild statements, as in the story
	acme.pauseOrder(heldOrder, 0)
	deploy := func(timeout time.Duration, onRegretKey func()) {
		w.stop()
		w.release.sagaTimeout = timeout
		w.release.onRegretKey = onRegretKey
		w.deployment = w.deploy(w.databases(), w.broker)
	}
	hang := make(chan struct{})
	endHang := sync.OnceFunc(func() { close(hang) })
	defer endHang()
	deploy(time.Second, func() { <-hang })
	acme.mustSend(heldOrder, Regret{})
	livetest.Until(t, acme.shop().pool, "the cancellation is a dead letter", "SELECT EXISTS (SELECT FROM daybook.letters WHERE state = 'parked')")
	endHang()

	deploy(0, func() { t.Errorf("the key function is called again") })
	w.outside.advanceTo(0)
	w.catchUp()
	_, err := acme.shop().Forget(acme.ctx(), "ann", "support", "ticket 6")
	acme.must(err)
	w.catchUp()
	if held, err := acme.waitsForLetter(heldOrder); !held {
		t.Errorf("the order does not wait for its dead letter: %v", err)
	}
}

// In the story, no retried function writes to the deleted stream.
func TestRetryAfterStreamDeletionRestoresNoWrite(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	s := acme.shop()
	const name = "bad voucher"
	id, err := s.Enqueue(acme.ctx(), acme.mark(name), GrantByHand{"ann", acme.email("ann")}, bus.InScope(taskScope))
	acme.must(err)
	acme.commands[name] = id
	w.catchUp()
	status, err := s.DeleteStream(acme.ctx(), voucherType.Stream(acme.mark(name)), "support", "ticket 7")
	apptest.WantError(t, err, "failed commands for its ID")
	if status.Events != 1 {
		t.Fatalf("the deletion has the status %+v, want 1 event", status)
	}
	acme.retryTask(name)
	op, err := s.Queue().Operation(acme.ctx(), taskScope, id)
	if err != nil || !strings.Contains(op.Reason, "deleted") {
		t.Errorf("got the operation %+v, %v; want its retry to meet the deletion", op, err)
	}
	if n := livetest.QueryValue[int](t, s.pool, "SELECT count(*) FROM daybook.events WHERE type = 'voucher.granted'"); n > 0 {
		t.Errorf("the store has %d vouchers, want none", n)
	}
}

// No operator can hurry the open command of a flow that has ended, so the story could not finish it.
func TestOperationsMeetTheOpenCommandOfAnEndedFlow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t, withTenants)
	acme := w.tenants[0]
	s := acme.shop()
	acme.mustSend("ann", acme.newDeposit("ann", "first")) // lets the erasure rebuild statements, as in the story
	acme.pauseOrder("open", -day)                         // the checkout ends without a pause

	acme.wantCopies(schema.Forget, acme.email("ann"), "operations.reason")
	_, err := s.Forget(acme.ctx(), "ann", "support", "ticket 6")
	acme.must(err)
	acme.wantNowhere(s.pool, acme.email("ann"))
	_, err = s.DeleteStream(acme.ctx(), orderType.Stream("open"), "support", "ticket 7")
	apptest.WantError(t, err, `(loyalty "acme/open")`)
	acme.must(move.run(t.Context(), acme))
	livetest.Until(t, acme.shop().pool, "the command waits on the target", `
SELECT count(*) = 1 FROM daybook.queued_commands q JOIN daybook.saga_commands c ON c.command = q.id WHERE c.key = 'acme/open' AND q.failures = 1`)
	w.catchUp()
	acme.must(deleteTenant.run(t.Context(), acme))
}
