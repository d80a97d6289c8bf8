package consumer

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// hangTimeout is the Config.Timeout of tests that count hung handlers.
const hangTimeout = time.Second

// hangingHandler blocks on certain payloads until it is released, and ignores its context.
type hangingHandler struct {
	released     chan struct{}
	calls        atomic.Int32
	afterRelease func(tx pgx.Tx) // runs after the release
}

func (w *world) hangOn(values ...string) *hangingHandler {
	h := &hangingHandler{released: make(chan struct{})}
	w.untimedInserts = true
	w.handle = func(_ context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		for _, v := range values {
			if string(e.Data) == v {
				h.calls.Add(1)
				select {
				case <-h.released:
					return nil
				default:
				}
				<-h.released
				if h.afterRelease != nil {
					h.afterRelease(tx)
				}
			}
		}
		return nil
	}
	w.t.Cleanup(h.release)
	return h
}

// release unblocks all current and future calls.
func (h *hangingHandler) release() {
	select {
	case <-h.released:
	default:
		close(h.released)
	}
}

func (w *world) waitForAbandoned(c *abandonedHandlers) {
	w.t.Helper()
	w.eventually("the abandoned handlers return", func() bool {
		return len(c.Hung()) == 0
	})
}

// abandonedLimit returns a private tracker of abandoned handlers with the given limit.
func abandonedLimit(limit int) *abandonedHandlers { return &abandonedHandlers{limit: limit} }

// One handler hangs and ignores its context. All other events are applied, and the status reports the handler. Its key
// is released after the handler returns, and its late writes are not committed.
func TestHungHandlerBlocksOnlyItsKey(t *testing.T) {
	testscale.Long(t)
	w := newWorld(t)
	w.append("warm", "up")
	before := goleak.IgnoreCurrent()
	h := w.hangOn("hung")
	h.afterRelease = func(tx pgx.Tx) {
		_, _ = tx.Exec(context.Background(), "INSERT INTO seen (position, key, value) VALUES (0, 'late', 'late')")
		_, _ = tx.Exec(context.Background(), "COMMIT")
	}
	var at eventstore.Position
	for i := range 100 {
		if i == 30 {
			w.append("hung", "hung", "behind")
		}
		at = w.append(fmt.Sprint("k", i), fmt.Sprint(i))
	}
	var logs livetest.LogBuffer
	calls := abandonedLimit(10)
	worker := w.worker(Config{Timeout: hangTimeout, RetryBase: 10 * time.Millisecond, calls: calls, Logger: logs.Logger()})
	stop := w.run(worker)
	w.waitForCheckpoint(at)
	if n := len(w.appliedValues()); n != 101 {
		t.Errorf("got %d applied events, want 101", n)
	}
	w.waitForKeyState("hung", "retrying")
	if l := w.deadLetter("hung"); l.Kind != "transient" || l.Attempts != 1 || !strings.Contains(l.Errors[0], "handler still runs") {
		t.Errorf("got dead letter %+v, want one transient failure for the hung handler", l)
	}
	if s := worker.Status(); s.State != lease.Running || !strings.HasPrefix(s.Hung, "2 handlers ignore the end of their context and still run; the first, for ") {
		t.Errorf("got status %+v, want running with two hung handlers", s)
	}
	if !strings.Contains(logs.String(), "its transaction cannot commit") {
		t.Errorf("the log does not report the abandoned handler: %s", logs.String())
	}
	// The retry is due every few milliseconds, but must not start while the handler still runs.
	more := w.append("k0", "more")
	w.waitForCheckpoint(more)
	w.eventually("a second has passed", func() bool { return time.Since(worker.Status().Since) > time.Second })
	if n := h.calls.Load(); n != 2 {
		t.Errorf("got %d handler calls, want 2: one in the batch and one alone", n)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in transaction%'"); n != 0 {
		t.Errorf("got %d open transactions, want 0", n)
	}
	h.release()
	w.waitForKeyState("hung", "")
	w.waitForAbandoned(calls)
	if seen := w.appliedValues(); len(seen) != 104 || !strings.HasSuffix(strings.Join(seen, " "), "more hung behind") {
		t.Errorf("got %d applied events ending in %q, want 104 ending in the hung key's events", len(seen), seen[max(len(seen)-4, 0):])
	}
	if hung := worker.Status().Hung; hung != "" {
		t.Errorf("got Status.Hung %q, want it empty", hung)
	}
	stop()
	w.pool.Reset()
	if err := goleak.Find(before, goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead"),
		goleak.IgnoreAnyFunction("testing.tRunner.func1")); err != nil {
		t.Error(err)
	}
}

// While an abandoned handler still runs, its retries count as failures without calling the handler, until the key is
// parked. A redrive does call the handler again.
func TestHungHandlerIsEventuallyParked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	h := w.hangOn("hung")
	w.append("hung", "hung")
	calls := abandonedLimit(5)
	w.run(w.worker(Config{Timeout: hangTimeout, RetryBase: 10 * time.Millisecond, RetryCap: 20 * time.Millisecond, Attempts: 3, calls: calls}))
	w.waitForKeyState("hung", "parked")
	if l := w.deadLetter("hung"); l.Attempts != 3 || !strings.Contains(strings.Join(l.Errors, " "), "handler still runs") {
		t.Errorf("got dead letter %+v, want three attempts that report the hung handler", l)
	}
	if n := h.calls.Load(); n != 1 {
		t.Errorf("got %d handler calls, want 1", n)
	}
	id := w.startRedrive(0, 0, 0, "true")
	w.eventually("the redrive calls the handler again", func() bool { return h.calls.Load() == 2 })
	h.release()
	w.waitForKeyState("hung", "")
	w.eventually("the redrive ends", func() bool { return w.redriveState(id) == "done" })
	w.waitForAbandoned(calls)
}

// A handler that returns at its timeout has an ordinary failure. Events that exceed the timeout only together do not
// fail.
func TestHandlerTimeoutIsAFailure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	var slow atomic.Bool
	slow.Store(true)
	w.handle = func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		switch v := string(e.Data); {
		case v == "waits" && slow.Load():
			<-ctx.Done()
			return ctx.Err()
		case v == "asks" && slow.Load(): // pgx closes the connection at the timeout
			_, err := tx.Exec(ctx, "SELECT pg_sleep(60)")
			if err == nil {
				return nil
			}
			return errors.New("it did not answer")
		case v == "takes a while":
			_, err := tx.Exec(ctx, "SELECT pg_sleep(0.2)")
			return err
		}
		return nil
	}
	w.append("a", "1")
	w.append("waits", "waits")
	w.append("b", "2")
	w.append("asks", "asks")
	var at eventstore.Position
	for range 20 {
		at = w.append("c", "takes a while")
	}
	calls := abandonedLimit(0)
	w.run(w.worker(Config{Timeout: time.Second, RetryBase: 10 * time.Millisecond, RetryCap: 20 * time.Millisecond, Attempts: 2, calls: calls}))
	w.waitForCheckpoint(at)
	w.waitForKeyState("waits", "parked")
	w.waitForKeyState("asks", "parked")
	if n := len(w.appliedValues()); n != 22 {
		t.Errorf("got %d applied events, want 22", n)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.letters"); n != 2 {
		t.Errorf("got %d dead letters, want 2", n)
	}
	for _, key := range []string{"waits", "asks"} {
		if l := w.deadLetter(key); l.Kind != "transient" || l.Attempts != 2 || !strings.Contains(strings.Join(l.Errors, " "), "was not done after 1s (Config.Timeout)") {
			t.Errorf("got dead letter %+v, want two transient timeouts", l)
		}
	}
	slow.Store(false)
	w.startRedrive(0, 0, 0, "true")
	w.waitForKeyState("waits", "")
	w.waitForKeyState("asks", "")
}

// A handler that calls runtime.Goexit has failed. It must not leak its connection, because the pool has only three.
func TestHandlerGoexitIsAFailure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	bad := newValueSet("bad")
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		if bad.contains(string(e.Data)) {
			runtime.Goexit()
		}
		return nil
	}
	w.append("bad", "bad")
	at := w.append("good", "good")
	w.run(w.worker(Config{RetryBase: time.Millisecond, RetryCap: 2 * time.Millisecond, Attempts: 8}))
	w.waitForCheckpoint(at)
	w.waitForKeyState("bad", "parked")
	if l := w.deadLetter("bad"); l.Attempts != 8 || l.Errors[0] != service.ErrGoexit.Error() {
		t.Errorf("got dead letter %+v, want eight attempts that failed with ErrGoexit", l)
	}
	bad.remove("bad")
	w.startRedrive(0, 0, 0, "true")
	w.waitForKeyState("bad", "")
}

// BenchmarkAttempt measures the cost of running a transaction's handlers in a separate goroutine.
func BenchmarkAttempt(b *testing.B) {
	for _, timeout := range []time.Duration{0, DefaultTimeout} {
		b.Run(timeout.String(), func(b *testing.B) {
			t := &term{w: &Worker{cfg: Config{Timeout: timeout, calls: processAbandoned}}, work: context.Background()}
			events := make([]eventstore.RecordedEvent, 1)
			for b.Loop() {
				if _, err := t.attempt(t.work, events, func(context.Context, *attemptResult) {}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// With StopConsumer, a hung handler uses up its attempts, and the consumer then stops before its event.
func TestHungHandlerStopsConsumer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	h := w.hangOn("hung")
	for i := range 20 {
		w.append(fmt.Sprint("k", i), fmt.Sprint(i))
	}
	w.append("hung", "hung")
	w.append("k0", "never")
	calls := abandonedLimit(10)
	worker := w.worker(Config{Timeout: hangTimeout, OnFailure: StopConsumer, Attempts: 2, calls: calls})
	w.run(worker)
	w.eventually("the worker stops", func() bool { return worker.Status().State == lease.Stopped })
	if s := worker.Status(); !strings.Contains(s.Reason, "failed 2 times") || !strings.Contains(s.Reason, "handler still runs") {
		t.Errorf("got reason %q, want two failures of a hung handler", s.Reason)
	}
	w.eventually("its report blames the handler", func() bool {
		all, err := report.Read(t.Context(), w.pool, "daybook")
		return err == nil && len(all) == 1 && slices.ContainsFunc(all[0].Workers, func(r report.Worker) bool {
			return r.State == string(lease.Stopped) && r.Failing() && r.LastError.Cause == report.HandlerError
		})
	})
	if n := len(w.appliedValues()); n != 20 {
		t.Errorf("got %d applied events, want 20", n)
	}
	if n := h.calls.Load(); n != 3 {
		t.Errorf("got %d handler calls, want 3: one in the batch and two alone", n)
	}
	h.release()
	w.waitForAbandoned(calls)
}

// A consumer that exceeds the limit of abandoned handlers stops, and its reason names them.
func TestTooManyHungHandlersStopConsumer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	h := w.hangOn("hung")
	for i := range 8 {
		w.append(fmt.Sprint("k", i), "hung")
	}
	calls := abandonedLimit(3)
	worker := w.worker(Config{Timeout: hangTimeout, calls: calls})
	w.run(worker)
	w.eventually("the worker stops", func() bool { return worker.Status().State == lease.Stopped })
	if s := worker.Status(); !strings.Contains(s.Reason, `4 handlers ignore the end of their context and still run: 4 of "tested" version 1 for "test.happened"`) {
		t.Errorf("got reason %q, want it to name four hung handlers", s.Reason)
	}
	w.eventually("the stop is stored", func() bool { return queryValue[string](w, "SELECT state FROM daybook.consumers") == "stopped" })
	if n := h.calls.Load(); n != 4 {
		t.Errorf("got %d handler calls, want 4", n)
	}
	h.release()
	w.waitForAbandoned(calls)
}

// If a handler hangs while a key drains, the queued events are applied one at a time up to the hanging one.
func TestHungHandlerDuringDrain(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	h := w.hangOn("hung")
	hanging := w.handle
	fails := newValueSet("first")
	w.handle = func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
		if fails.contains(string(e.Data)) {
			return errBad
		}
		return hanging(ctx, tx, e)
	}
	at := w.append("a", "first", "1", "2", "3", "hung", "4")
	calls := abandonedLimit(5)
	w.run(w.worker(Config{Timeout: hangTimeout, Classify: permanent, RetryBase: 10 * time.Millisecond, calls: calls}))
	w.waitForCheckpoint(at)
	w.waitForKeyState("a", "parked")
	fails.remove("first")
	w.startRedrive(0, 0, 0, "true")
	w.waitForKeyState("a", "retrying")
	if got := strings.Join(w.appliedValues(), " "); got != "first 1 2 3" {
		t.Errorf("got applied values %q, want those before the hanging event", got)
	}
	if n := h.calls.Load(); n != 2 {
		t.Errorf("got %d handler calls, want 2", n)
	}
	h.release()
	w.waitForKeyState("a", "")
	if got := strings.Join(w.appliedValues(), " "); got != "first 1 2 3 hung 4" {
		t.Errorf("got applied values %q, want all six in order", got)
	}
	w.waitForAbandoned(calls)
}

// Despite a hung handler, Run returns in time and releases the lease. Its error names the consumer.
func TestHungHandlerDuringShutdown(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	h := w.hangOn("hung")
	w.append("hung", "hung")
	calls := abandonedLimit(5)
	worker := w.worker(Config{Timeout: time.Hour, Lease: time.Hour, calls: calls})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- runAlone(ctx, w.pool, worker) }()
	w.eventually("the handler hangs", func() bool { return h.calls.Load() == 1 })
	cancel()
	w.eventually("Run returns", func() bool { return len(done) > 0 })
	err := <-done
	var shutdown *ShutdownError
	if !errors.As(err, &shutdown) || !strings.Contains(err.Error(), testConsumer) {
		t.Errorf("got %v, want a ShutdownError that names the consumer", err)
	}
	if owner := queryValue[string](w, "SELECT owner FROM daybook.segments"); owner != "" {
		t.Errorf("got lease owner %q, want none", owner)
	}
	h.release()
	w.waitForAbandoned(calls)
	if n := len(w.appliedValues()); n != 0 {
		t.Errorf("got %d events applied after the shutdown, want 0", n)
	}
}
