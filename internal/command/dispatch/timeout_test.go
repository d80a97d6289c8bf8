package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// wantDeadlineWithin checks that a handler has at most limit left.
func wantDeadlineWithin(ctx context.Context, t *testing.T, limit time.Duration) {
	t.Helper()
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > limit {
		t.Errorf("the handler has the deadline %v, want one within %v", deadline, limit)
	}
}

// If all commands of a target hang, they occupy a worker for two timeouts in total. Those that have not started by then
// fail without running.
func TestHungTargetFailsQueuedCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	release := make(chan struct{})
	var begun atomic.Int32
	const limit = time.Second
	f.onPut(func(ctx context.Context, point string, c put) {
		if point == atDeciding && c.N >= 600 {
			wantDeadlineWithin(ctx, t, limit)
			begun.Add(1)
			<-release
		}
	})
	var stuck []uuid.UUID
	for n := range 12 {
		stuck = append(stuck, f.send(put{hung, int64(600 + n)}))
	}
	d := f.dispatcher(nil, Config{Timeout: limit, Workers: 2})
	stop := f.start(d)
	livetest.Eventually(t, "the first command hangs", func() bool { return begun.Load() > 0 })
	f.awaitState(f.send(put{"another", 1}), bus.OperationDone) // sent while the first command hangs
	codes := map[string]int{}
	for _, id := range stuck {
		codes[f.awaitState(id, bus.OperationFailed).Code]++
	}
	if codes[commands.CodeTimeout] == 0 || codes[commands.CodeTargetHung] < len(stuck)-3 || codes[commands.CodeTimeout]+codes[commands.CodeTargetHung] != len(stuck) {
		t.Errorf("got codes %v, want CodeTimeout for a few commands and CodeTargetHung for the rest", codes)
	}
	close(release)
	livetest.Eventually(t, "the hung handlers return", func() bool { return len(d.calls.Hung()) == 0 })
	if err := stop(); err != nil {
		t.Error(err)
	}
	if n := begun.Load(); int(n) > len(stuck) || int(n) > 4 {
		t.Errorf("%d handlers started, want at most 4", n)
	}
}

func TestHungHandlerDelaysNoOtherTarget(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	release := make(chan struct{})
	defer close(release)
	f.onPut(func(_ context.Context, point string, c put) {
		if point == atDeciding && c.N == 666 {
			<-release
		}
	})
	f.send(put{hung, 666})
	var others []uuid.UUID
	for n := range 30 {
		others = append(others, f.send(put{fmt.Sprint(n % 3), int64(n/3 + 1)}))
	}
	f.run(Config{Timeout: time.Hour, Workers: 4})
	for _, id := range others {
		f.awaitState(id, bus.OperationDone)
	}
	f.wantNumbers(hung, 0)
}

// A hung handler delays its own target only until the timeout. Health names its command, and its late commit is rejected.
func TestHungHandlerIsAbandoned(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	const limit = 3 * time.Second // the next command finishes much sooner, even on a busy machine
	hangs, release := make(chan struct{}, 1), make(chan struct{})
	f.onPut(func(ctx context.Context, point string, c put) {
		if point == atDeciding && c.N == 666 {
			wantDeadlineWithin(ctx, t, limit)
			hangs <- struct{}{}
			<-release
		}
	})
	d := f.dispatcher(nil, Config{Timeout: limit, Workers: 4})
	late := f.send(put{hung, 666})
	behind := f.send(put{hung, 1})
	stop := f.start(d)
	if o := f.awaitState(late, bus.OperationFailed); o.Code != commands.CodeTimeout {
		t.Errorf("got code %q (%s), want CodeTimeout", o.Code, o.Reason)
	}
	f.awaitState(behind, bus.OperationDone)
	if len(hangs) == 0 {
		t.Fatal("the command timed out before its handler hung")
	}
	h := d.Health(t.Context())
	if !h.Ready || !strings.Contains(h.Reason, late.String()) {
		t.Errorf("health does not name the hung command: %+v", h)
	}
	close(release)
	livetest.Eventually(t, "the hung handler returns", func() bool { return len(d.calls.Hung()) == 0 })
	if err := stop(); err != nil {
		t.Error(err)
	}
	if got := f.numbers(hung); fmt.Sprint(got) != "[1]" {
		t.Errorf("the till has %v, want [1]: the hung handler's late commit took effect", got)
	}
}

// Run returns in time and releases the lease although a handler ignores its context. The error names the command. The
// next dispatcher finds the handler's late commit.
func TestShutdownReportsHungHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	began, release := make(chan struct{}, 1), make(chan struct{})
	var runs atomic.Int32
	f.onPut(func(_ context.Context, point string, _ put) {
		if point == atDeciding && runs.Add(1) == 1 {
			began <- struct{}{}
			<-release
		}
	})
	d := f.dispatcher(nil, Config{Lease: time.Hour, Timeout: time.Hour})
	id := f.send(put{"a", 1}, bus.ReplyTo("replies"))
	stop := f.start(d)
	<-began
	err := stop()
	if limit := shutdownGrace + cancelGrace + releaseTimeout; limit > 2*time.Second {
		t.Errorf("the steps of a shutdown may take %v, want at most 2s", limit)
	}
	var late *ShutdownError
	if !errors.As(err, &late) || !strings.Contains(err.Error(), id.String()) || !strings.Contains(err.Error(), putType.Name()) {
		t.Errorf("Run returned %v, which does not name the command", err)
	}
	if owner := queryValue[string](f, "SELECT owner FROM daybook.segments WHERE consumer = 'commands'"); owner != "" {
		t.Errorf("the lease still belongs to %s", owner)
	}
	close(release)
	livetest.Eventually(t, "the late handler ends", func() bool { return len(d.calls.Hung()) == 0 })
	f.run(Config{})
	f.awaitState(id, bus.OperationDone)
	f.wantNumbers("a", 1)
	if n := len(f.replies("replies")); n != 1 {
		t.Errorf("got %d replies, want 1", n)
	}
}

// Commands keep arriving while the dispatcher stops and restarts. Each takes effect once.
func TestCommandsSurviveRestarts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onPut(func(context.Context, string, put) { <-time.After(time.Millisecond) })
	s := newSender(f)
	for range 5 {
		stop := f.start(f.dispatcher(nil, Config{BatchSize: 10}))
		for n := range 40 {
			s.put(fmt.Sprint(n % 4))
		}
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		s.put("0")
	}
	f.run(Config{})
	s.wantAllDone()
}

// A handler that uses up the timeout in its first attempt is not retried.
func TestTimeoutCoversAllAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var runs atomic.Int32
	f.onAnything(func(ctx context.Context, _ anything) (bus.Reply, error) {
		runs.Add(1)
		<-ctx.Done()
		return bus.Reply{}, ctx.Err()
	})
	f.run(Config{Timeout: 300 * time.Millisecond})
	if o := f.awaitState(f.send(anything{"slow"}), bus.OperationFailed); o.Code != commands.CodeTimeout {
		t.Errorf("got code %q (%s), want CodeTimeout", o.Code, o.Reason)
	}
	if n := runs.Load(); n != 1 {
		t.Errorf("the handler ran %d times, want 1", n)
	}
}

// If the deadline passes while the handler runs, the command expires, unless its events were already appended.
func TestDeadlinePassesDuringHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.onPut(func(ctx context.Context, point string, c put) {
		if point == c.Till {
			<-ctx.Done()
		}
	})
	f.run(Config{})
	f.awaitState(f.send(add{"warm", 1}), bus.OperationDone)
	// Send the commands one at a time, so that neither expires while it waits for the other.
	for _, test := range []struct {
		point string
		end   bus.OperationState
	}{{atAppended, bus.OperationDone}, {atDeciding, bus.OperationExpired}} {
		f.awaitState(f.send(put{test.point, 1}, bus.WithDeadline(time.Now().Add(3*time.Second))), test.end)
	}
	if got := f.numbers(atDeciding); len(got) != 0 {
		t.Errorf("the command that expired has added %v", got)
	}
	f.wantNumbers(atAppended, 1)
}

// A transient error is retried. A refusal is recognized even if the handler does not mark its reply as refused.
func TestFailuresAreRetriedAndRefusalsDetected(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var runs atomic.Int32
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		if runs.Add(1) < 4 {
			return bus.Reply{}, aggregate.Transient(errors.New("not yet"))
		}
		return bus.Reply{}, nil
	})
	f.run(Config{})
	f.awaitState(f.send(anything{"later"}), bus.OperationDone)
	if n := runs.Load(); n != 4 {
		t.Errorf("the handler ran %d times, want 4", n)
	}
	if o := f.awaitState(f.send(put{"a", -1}), bus.OperationRefused); o.Code != "negative" || o.Reason != errNegative.Error() {
		t.Errorf("got code %q (%s), want the refusal of a negative number", o.Code, o.Reason)
	}
}

// A dispatcher cancelled a command and died before it stored the failure. The next dispatcher fails the command too.
func TestAbandonedCommandFailsAfterTakeover(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	c, err := f.bus.Encode(add{"a", 1})
	if err != nil {
		t.Fatal(err)
	}
	expired := c
	expired.Deadline = time.Unix(0, 0)
	if _, err := f.bus.Dispatch(t.Context(), expired); !errors.Is(err, bus.ErrExpired) {
		t.Fatal(err)
	}
	if _, err := f.queue.Enqueue(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	f.run(Config{})
	if o := f.awaitState(c.ID, bus.OperationFailed); o.Code != commands.CodeExhausted {
		t.Errorf("got code %q (%s), want CodeExhausted", o.Code, o.Reason)
	}
	if got := f.numbers("a"); len(got) != 0 {
		t.Errorf("the cancelled command added %v", got)
	}
}

// Rejections by an overloaded gate only delay a command, even if they exceed its attempts and its timeout.
func TestOverloadUsesNoAttempts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var runs atomic.Int32
	f.onAnything(func(context.Context, anything) (bus.Reply, error) {
		if runs.Add(1) <= 6 {
			return bus.Reply{}, &admission.OverloadedError{Reason: admission.QueueFull, RetryAfter: 100 * time.Millisecond}
		}
		return bus.Reply{}, nil
	})
	f.run(Config{Attempts: 2, Timeout: 300 * time.Millisecond})
	f.awaitState(f.send(anything{"shed"}), bus.OperationDone)
	if n := runs.Load(); n != 7 {
		t.Errorf("the handler ran %d times, want 7", n)
	}
}

// The most urgent targets of a batch start first. Storing a reply calls Config.Wake.
func TestUrgentTargetsBeginFirst(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var mu sync.Mutex
	var order []string
	f.onPut(func(_ context.Context, point string, c put) {
		if point == atDeciding {
			mu.Lock()
			order = append(order, c.Till)
			mu.Unlock()
		}
	})
	f.send(put{"bulk", 1}, bus.WithClass(admission.Bulk))
	f.send(put{"normal", 1})
	last := f.send(put{"critical", 1}, bus.WithClass(admission.Critical), bus.ReplyTo("replies"))
	woken := make(chan struct{}, 10)
	f.run(Config{Workers: 1, Wake: func() { woken <- struct{}{} }})
	f.awaitState(last, bus.OperationDone)
	select {
	case <-woken:
	case <-time.After(waitTimeout):
		t.Error("Config.Wake was not called")
	}
	livetest.Eventually(t, "all commands have run", func() bool { mu.Lock(); defer mu.Unlock(); return len(order) == 3 })
	if got := fmt.Sprint(order); got != "[critical normal bulk]" {
		t.Errorf("got order %s, want [critical normal bulk]", got)
	}
}

func TestStoppingDispatcherTakesNoClaim(t *testing.T) {
	t.Parallel()
	d := newFixture(t).dispatcher(nil, Config{})
	held, stop := context.WithCancel(t.Context())
	claimsSlowCommand := func() bool {
		s := &scheduler{
			Dispatcher: d, held: held, timer: time.NewTimer(time.Hour), chains: map[*chain]struct{}{},
			board: fair.NewBoard[*chain](fair.Config{Workers: 1, Now: time.Now}),
		}
		s.leading = &leader{scheduler: s, held: held, intake: newIntake()}
		running := &entry{stop: func() {}}
		s.extend(nil, running).since = time.Now().Add(-2 * claimAfter)
		s.review()
		return running.toClaim
	}
	if !claimsSlowCommand() {
		t.Error("a running dispatcher did not claim a slow command")
	}
	stop()
	if claimsSlowCommand() {
		t.Error("a stopping dispatcher claimed a slow command")
	}
}
