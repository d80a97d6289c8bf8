package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

var errDown = errors.New("the provider is down")

// testClock is frozen until a test advances it.
type testClock struct{ elapsed atomic.Int64 }

func (c *testClock) now() time.Time          { return time.Unix(1e9, c.elapsed.Load()) }
func (c *testClock) advance(d time.Duration) { c.elapsed.Add(int64(d)) }

// failWith makes commands of type anything fail with err, and returns the number of their calls.
func (f *fixture) failWith(err error) *atomic.Int64 {
	calls := new(atomic.Int64)
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		calls.Add(1)
		return bus.Reply{}, err
	})
	return calls
}

// awaitFailures waits until the operation of a command has recorded at least n failures.
func (f *fixture) awaitFailures(id uuid.UUID, n int) {
	f.t.Helper()
	livetest.Eventually(f.t, "the failures are stored", func() bool {
		return queryValue[bool](f, "SELECT EXISTS (SELECT FROM daybook.operations WHERE id = $1::text::uuid AND failures >= $2)", id.String(), n)
	})
}

func TestWaitingCommandFreesItsWorkerAndKeepsItsOrder(t *testing.T) {
	t.Parallel()
	f, clock := newFixture(t), new(testClock)
	var down atomic.Bool
	down.Store(true)
	order := make(chan uuid.UUID, 100)
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		if down.Load() {
			return bus.Reply{}, errDown
		}
		c, _ := bus.CommandFrom(ctx)
		order <- c.ID
		return bus.Reply{}, nil
	})
	d := f.dispatcher(nil, Config{Workers: 1, RetryFor: 15 * time.Minute, Clock: clock.now})
	f.start(d)
	first, second := f.send(anything{"a"}), f.send(anything{"a"})
	for n := range 10 {
		f.awaitFailures(first, n+2)
		f.awaitState(f.send(add{"other", int64(n + 1)}), bus.OperationDone)
		clock.advance(time.Minute)
	}
	o, err := f.queue.Operation(t.Context(), "", first)
	if err != nil || o.State != bus.OperationRunning || o.Reason != errDown.Error() || o.RetryAt.IsZero() {
		t.Errorf("got %+v, %v, want a running operation with its error and next attempt", o, err)
	}
	if h := d.Health(t.Context()); !h.Ready || h.State != "degraded" || !strings.Contains(h.Reason, "retried: 1;") || !strings.Contains(h.Reason, errDown.Error()) {
		t.Errorf("got %+v, want a degraded dispatcher with count and cause", h)
	}
	down.Store(false)
	livetest.Eventually(t, "both commands have run", func() bool { clock.advance(time.Second); return len(order) == 2 })
	if o := f.awaitState(first, bus.OperationDone); o.Reason != "" || !o.RetryAt.IsZero() || <-order != first || <-order != second {
		t.Errorf("got %+v, want a clean result and the commands in order", o)
	}
	f.awaitState(second, bus.OperationDone)
	if h := d.Health(t.Context()); h.State != "running" {
		t.Errorf("got %+v, want a running dispatcher", h)
	}
}

func TestRetriesEndWhenTimeAndAttemptsAreUsedUp(t *testing.T) {
	t.Parallel()
	f, clock := newFixture(t), new(testClock)
	calls := f.failWith(bus.RetryAfter(time.Hour, errDown))
	f.run(Config{Attempts: 3, RetryFor: time.Minute, RetryClock: clock.now})
	id := f.send(anything{"a"})
	for n := range 2 {
		f.awaitFailures(id, n+1)
		clock.advance(time.Hour)
	}
	if o := f.awaitState(id, bus.OperationFailed); o.Code != commands.CodeExhausted || calls.Load() != 3 {
		t.Errorf("got code %q after %d calls, want %q after 3", o.Code, calls.Load(), commands.CodeExhausted)
	}
}

func TestSomeErrorsDoNotWait(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(Config{Attempts: 3, RetryFor: time.Hour})
	unreachable := &net.OpError{Op: "dial", Err: errDown}
	for _, c := range []struct {
		err   error
		state bus.OperationState
		code  string
		calls int64
	}{
		{bus.Refuse("declined", unreachable), bus.OperationRefused, "declined", 1},
		{bus.Refuse("bad\x00\xff", errDown), bus.OperationRefused, "bad\uFFFD\uFFFD", 1},
		{bus.Refuse(commands.CodeTimeout, eventstore.ErrInvalid), bus.OperationRefused, commands.CodeTimeout, 1},
		{fmt.Errorf("charge: %w", bus.Permanent(unreachable)), bus.OperationFailed, commands.CodePermanent, 1},
		{&eventstore.DecodeError{Type: "x", Err: errDown}, bus.OperationFailed, commands.CodeExhausted, 3},
	} {
		calls := f.failWith(c.err)
		if o := f.awaitState(f.send(anything{"a"}), c.state); o.Code != c.code || calls.Load() != c.calls {
			t.Errorf("%v: got code %q after %d calls, want %q after %d", c.err, o.Code, calls.Load(), c.code, c.calls)
		}
	}
}

func TestTimeoutIsRetriedUnderRetryFor(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var calls atomic.Int64
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		if calls.Add(1) == 1 {
			<-ctx.Done()
			return bus.Reply{}, ctx.Err()
		}
		return bus.Reply{}, nil
	})
	f.run(Config{Timeout: 200 * time.Millisecond, RetryFor: time.Hour})
	f.awaitState(f.send(anything{"a"}), bus.OperationDone)
}

func TestDeadlineEndsTheWaitForARetry(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	calls := f.failWith(bus.RetryAfter(time.Hour, errDown))
	f.run(Config{})
	f.awaitState(f.send(add{"started", 1}), bus.OperationDone)
	f.awaitState(f.send(anything{"a"}, bus.WithDeadline(time.Now().Add(500*time.Millisecond))), bus.OperationExpired)
	if calls.Load() > 1 {
		t.Errorf("got %d calls, want at most 1", calls.Load())
	}
}

func TestFailuresSurviveAChangeOfLeader(t *testing.T) {
	t.Parallel()
	f, clock := newFixture(t), new(testClock)
	calls := f.failWith(bus.RetryAfter(time.Hour, errDown))
	cfg := Config{Attempts: 2, RetryClock: clock.now}
	stop := f.start(f.dispatcher(nil, cfg))
	id := f.send(anything{"a"})
	f.awaitFailures(id, 1)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	f.run(cfg)
	if f.awaitState(f.send(add{"other", 1}), bus.OperationDone); calls.Load() != 1 {
		t.Errorf("got %d calls before the retry was due, want 1", calls.Load())
	}
	clock.advance(time.Hour)
	if f.awaitState(id, bus.OperationFailed); calls.Load() != 2 {
		t.Errorf("got %d calls, want 2", calls.Load())
	}
}

func TestClaimantReturnsAWaitingCommand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f, clock := newFixture(t), new(testClock)
	calls := f.failWith(bus.RetryAfter(time.Hour, errDown))
	entered, release := make(chan struct{}), make(chan struct{})
	f.onPut(func(ctx context.Context, point string, _ put) {
		if point == atDeciding {
			close(entered)
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
	})
	cfg := Config{Workers: 1, Attempts: 3, RetryClock: clock.now}
	f.run(cfg)
	slow := f.send(put{"slow", 1})
	<-entered // the leader's only worker is busy
	f.run(cfg)
	id := f.send(anything{"a"})
	f.awaitFailures(id, 1)
	if f.awaitState(f.send(add{"other", 1}), bus.OperationDone); calls.Load() != 1 {
		t.Errorf("got %d calls before the retry was due, want 1", calls.Load())
	}
	clock.advance(time.Hour)
	f.awaitFailures(id, 2)
	close(release)
	f.awaitState(slow, bus.OperationDone)
	livetest.Eventually(t, "the last attempt has run", func() bool { clock.advance(time.Hour); return calls.Load() >= 3 })
	if f.awaitState(id, bus.OperationFailed); calls.Load() != 3 {
		t.Errorf("got %d calls, want 3", calls.Load())
	}
}

func TestStepPolicyGovernsTheAttempts(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	f.run(Config{Attempts: 2})
	for _, c := range []struct {
		policy flow.Retry
		want   int
	}{
		{flow.Retry{Attempts: 1}, 1},
		{flow.Retry{Attempts: 7, Failed: 3, Base: time.Millisecond, Cap: time.Millisecond}, 7},
		{flow.Retry{Attempts: -1, Base: 1 << 62, Cap: 1 << 62}, 1}, // too long to hold
	} {
		calls, do := f.failWith(errDown), f.newCommand(anything{"a"})
		do.Retry = c.policy
		f.insertAndEnqueue(do)
		if r := f.awaitReply(do, flow.ReplyFailed); r.Attempts != c.want || calls.Load() != int64(c.want) {
			t.Errorf("%+v: got %d calls and %d reported attempts, want %d", c.policy, calls.Load(), r.Attempts, c.want)
		}
	}
}

func TestResendAndUndoEndTheWaitForARetry(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	var calls atomic.Int64
	f.onAnything(func(_ context.Context, c anything) (bus.Reply, error) {
		if c.Text == "undo" {
			return bus.Reply{}, nil
		}
		calls.Add(1)
		return bus.Reply{}, bus.RetryAfter(time.Hour, errDown)
	})
	f.run(Config{})
	do := f.newCommand(anything{"do"})
	f.insertAndEnqueue(do)
	f.awaitFailures(do.ID, 1)
	f.enqueue(do)
	f.awaitFailures(do.ID, 2)

	undo := f.newUndo(do, "undo")
	f.closeSteps(do)
	f.insertAndEnqueue(undo)
	f.awaitReply(undo, flow.ReplyDone)
	if r := f.awaitReply(do, flow.ReplyRefused); r.Code != commands.CodeSagaOver || calls.Load() != 2 {
		t.Errorf("got code %q after %d calls, want %q after 2", r.Code, calls.Load(), commands.CodeSagaOver)
	}
}

func TestRetriesOfOneTypeAreLoggedOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	var log strings.Builder
	d := f.dispatcher(nil, Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	stop := f.start(d)
	f.awaitFailures(f.send(anything{"a"}), 1)
	f.awaitFailures(f.send(anything{"b"}), 1)
	livetest.Check(t, stop())
	if got := log.String(); strings.Count(got, "will be retried") != 1 || !strings.Contains(got, "target=anything-a") {
		t.Errorf("got the log %s, want one warning that names the target", got)
	}
}

func TestRetryOfASagasCommandAdvisesRefuse(t *testing.T) {
	t.Parallel()
	f := newSagaFixture(t)
	f.failWith(bus.RetryAfter(time.Hour, errDown))
	var log livetest.LogBuffer
	f.run(Config{Logger: log.Logger()})
	f.insertAndEnqueue(f.newCommand(anything{"a"}))
	livetest.Eventually(t, "the retry is logged", func() bool { return strings.Contains(log.String(), "will be retried") })
	if got := log.String(); !strings.Contains(got, "bus.Refuse") || strings.Contains(got, "aggregate.Refuses") {
		t.Errorf("got the log %s, want the advice bus.Refuse without aggregate.Refuses", got)
	}
}

func TestStoppedClockDoesNotFreezeRetries(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.failWith(bus.RetryAfter(time.Millisecond, errDown))
	f.run(Config{RetryFor: 50 * time.Millisecond, Clock: new(testClock).now})
	f.awaitState(f.send(anything{"a"}), bus.OperationFailed)
}

func TestRequestedPauseEndsBeforeTheSagaMaySendAgain(t *testing.T) {
	t.Parallel()
	for _, policy := range []flow.Retry{{Attempts: -1, Base: time.Second, Cap: time.Second}, {}} {
		f, clock := newSagaFixture(t), new(testClock)
		calls, do := f.failWith(bus.RetryAfter(time.Hour, errDown)), f.newCommand(anything{"a"})
		f.run(Config{Attempts: 2, RetryClock: clock.now})
		do.Retry = policy
		f.insertAndEnqueue(do)
		for n := range 2 {
			f.awaitFailures(do.ID, n+1) // only a waiting command stores its failures
			clock.advance(time.Hour)
		}
		if r := f.awaitReply(do, flow.ReplyFailed); r.Code != commands.CodeExhausted || calls.Load() != 2 {
			t.Errorf("%+v: got code %q after %d calls, want %q after 2", policy, r.Code, calls.Load(), commands.CodeExhausted)
		}
	}
}
