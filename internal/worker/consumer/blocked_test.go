package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// Later events of a key wait for its failed event, including those that arrive during the retry.
func TestKeyWaitsForFailedEvent(t *testing.T) {
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("a1"), newManualClock()
	var once sync.Once
	var attempts []int
	w.handle = func(ctx context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		if string(e.Data) == "a1" {
			attempts = append(attempts, Attempt(ctx))
		}
		if bad.contains(string(e.Data)) {
			return errBad
		}
		if string(e.Data) == "a1" {
			once.Do(func() { w.append("a", "a3") }) // during the retry that succeeds
		}
		return nil
	}
	w.append("a", "a1", "a2")
	at := w.append("b", "b1")
	stop := w.run(w.worker(Config{Clock: clock.Now}))
	w.waitForCheckpoint(at)
	if diff := cmp.Diff([]string{"b1"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	if got := w.deadLetter("a"); got.State != "retrying" || got.Attempts != 1 || got.Data != "a1" || got.Errors[0] != "it is bad" {
		t.Errorf("got dead letter %+v, want a1 retrying after one attempt", got)
	}
	if n := queryValue[int](w, "SELECT queued::int FROM daybook.parked"); n != 1 {
		t.Errorf("got %d queued events, want 1", n)
	}
	bad.remove("a1")
	clock.advance(time.Second) // the longest delay before the first retry
	w.waitForKeyState("a", "")
	w.eventually("a3 is applied", func() bool { return len(w.appliedValues()) == 4 })
	stop()
	if diff := cmp.Diff([]string{"b1", "a1", "a2", "a3"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]int{1, 2}, attempts); diff != "" {
		t.Errorf("attempts in the handler's context: %s", diff)
	}
	if got := w.deadLetter("a"); got.State != "applied" || got.Attempts != 1 {
		t.Errorf("got dead letter %+v, want it applied after one failure", got)
	}
	if n := queryValue[int](w, "SELECT parked_rev::int FROM daybook.segments WHERE consumer = $1", testConsumer); n != 2 {
		t.Errorf("got parked_rev %d, want 2: one for blocking the key and one for releasing it", n)
	}
}

func TestRedriveDoesNotMoveCheckpoint(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad := newWorld(t), newValueSet()
	var at eventstore.Position
	for i := range 10 {
		v := fmt.Sprint("v", i)
		bad.values[v] = i < 8
		at = w.append(fmt.Sprint("k", i), v)
	}
	w.failOn(bad)
	stop := w.run(w.worker(Config{Classify: permanent}))
	w.waitForCheckpoint(at)
	before := w.checkpoint()
	bad.remove("v0", "v1", "v2", "v3", "v4", "v5", "v6", "v7")
	id := w.startRedrive(0, 0, 1, "true")
	w.eventually("the redrive is done", func() bool { return w.redriveState(id) == "done" })
	if now := w.checkpoint(); now != before {
		t.Errorf("the checkpoint moved from %d to %d, want it unchanged", before, now)
	}
	stop()
	w.run(w.worker(Config{Classify: permanent}))
	w.waitForCheckpoint(w.append("k11", "v11"))
	got := w.appliedValues()
	slices.Sort(got)
	if diff := cmp.Diff([]string{"v0", "v1", "v11", "v2", "v3", "v4", "v5", "v6", "v7", "v8", "v9"}, got); diff != "" {
		t.Error(diff)
	}
}

// A context error from a handler is an ordinary failure. An event has one dead letter, however often it fails.
func TestContextErrorsAreFailures(t *testing.T) {
	t.Parallel()
	w, clock := newWorld(t), newManualClock()
	w.handle = func(ctx context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		switch string(e.Data) {
		case "late":
			short, cancel := context.WithTimeout(ctx, time.Microsecond)
			defer cancel()
			<-short.Done()
			return fmt.Errorf("call: %w", short.Err())
		case "canceled":
			return context.Canceled
		}
		return nil
	}
	w.append("a", "late")
	w.append("b", "canceled")
	worker := w.worker(Config{Clock: clock.Now, Attempts: 2})
	w.run(worker)
	w.waitForCheckpoint(w.append("c", "good"))
	clock.advance(time.Minute)
	w.waitForKeyState("a", "parked")
	w.waitForKeyState("b", "parked")
	for key, text := range map[string]string{"a": "call: context deadline exceeded", "b": "context canceled"} {
		if got := w.deadLetter(key); got.Attempts != 2 || got.Kind != "transient" || got.Errors[0] != text || got.Data == "" {
			t.Errorf("key %s: got dead letter %+v, want two transient failures with the handler's error", key, got)
		}
	}
	w.eventually("the status counts both parked keys", func() bool { return worker.Status().Parked.Parked >= 2 })
	if s := worker.Status(); s.State != lease.Running || s.Parked.Parked != 2 {
		t.Errorf("got status %+v, want running with two parked keys", s)
	}
	w.waitForCheckpoint(w.append("c", "good too"))
	if diff := cmp.Diff([]string{"good", "good too"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
}

// A redrive tries a permanent failure once. The dead letter then has both the first and the last error.
func TestRedriveOfPermanentFailures(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorld(t)
	var calls atomic.Int64
	w.handle = func(context.Context, pgx.Tx, eventstore.RecordedEvent) error {
		return fmt.Errorf("call %d: %w", calls.Add(1), errBad)
	}
	var at eventstore.Position
	for i := range 5 {
		at = w.append(fmt.Sprint("k", i), "v")
	}
	w.run(w.worker(Config{Classify: permanent}))
	w.waitForCheckpoint(at)
	if n := calls.Load(); n != 5 {
		t.Errorf("got %d handler calls, want 5", n)
	}
	id := w.startRedrive(0, 0, 0, "true")
	w.eventually("the redrive is done", func() bool { return w.redriveState(id) == "done" })
	if n := calls.Load(); n != 10 {
		t.Errorf("got %d handler calls after the redrive, want 10", n)
	}
	for i := range 5 {
		got := w.deadLetter(fmt.Sprint("k", i))
		if got.State != "parked" || got.Attempts != 2 || got.Round != 1 || got.Errors[0] == got.FirstErrors[0] ||
			!strings.Contains(got.FirstErrors[0], "call ") {
			t.Errorf("key %d: got dead letter %+v, want it parked with two different errors", i, got)
		}
	}
	if n := queryValue[int](w, "SELECT failed FROM daybook.redrives WHERE redrive = $1", id); n != 5 {
		t.Errorf("got %d failed redrive items, want 5", n)
	}
}

func TestPoisonEventBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("poison"), newManualClock()
	w.failOn(bad)
	at := w.append("p", "poison")
	for i := range 100 {
		at = w.append(fmt.Sprint("k", i), fmt.Sprint("good", i))
	}
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 3}))
	w.waitForCheckpoint(at) // no retry is due, because the clock has not advanced
	if n := len(w.appliedValues()); n != 100 {
		t.Errorf("got %d applied events, want 100", n)
	}
	for range 3 {
		clock.advance(time.Minute)
		w.eventually("the event is retried", func() bool { return bad.lookups("poison") > 2 || w.deadLetter("p").Attempts > 1 })
	}
	w.waitForKeyState("p", "parked")
	if n := bad.lookups("poison"); n != 3 {
		t.Errorf("got %d attempts, want 3", n)
	}
}

func TestRetriesBackOff(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, bad, clock := newWorld(t), newValueSet("v"), newManualClock()
	w.failOn(bad)
	w.append("k", "v")
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 1000}))
	w.waitForKeyState("k", "retrying")
	for range 100 { // 10 s
		clock.advance(100 * time.Millisecond)
		<-time.After(2 * clockPoll)
	}
	if n := bad.lookups("v"); n < 3 || n >= 20 {
		t.Errorf("got %d attempts in 10 s, want 3 to 19", n)
	}
}

// If a dead letter cannot be stored, the checkpoint stays before its event and the status shows the cause.
func TestUnwritableDeadLetterHoldsCheckpoint(t *testing.T) {
	t.Parallel()
	w, bad := newWorld(t), newValueSet("bad")
	w.failOn(bad)
	role := "r_" + queryValue[string](w, "SELECT current_database()::text")
	w.exec("CREATE ROLE " + role)
	w.exec("GRANT ALL ON ALL TABLES IN SCHEMA daybook, public TO " + role)
	w.exec("GRANT USAGE ON SCHEMA daybook, public TO " + role)
	t.Cleanup(func() { w.exec("DROP OWNED BY " + role); w.exec("DROP ROLE " + role) })
	w.exec("REVOKE INSERT ON daybook.letters FROM " + role)
	w.append("a", "good")
	first := w.checkpoint()
	at := w.append("b", "bad")

	cfg := w.pool.Config()
	cfg.ConnConfig.RuntimeParams["role"] = role
	restricted := &world{t: t, pool: livetest.Connect(t, cfg), store: w.store, handle: w.handle}
	worker := restricted.worker(Config{Classify: permanent})
	restricted.run(worker)
	w.eventually("the status shows the missing privilege", func() bool {
		s := worker.Status()
		return s.State == lease.Waiting && strings.Contains(s.Reason, "permission denied for table letters") && strings.Contains(s.Reason, "store the blocked keys")
	})
	w.eventually("the event is retried", func() bool { return bad.lookups("bad") >= 3 })
	if now := w.checkpoint(); now >= at.Ordinal() || now < first {
		t.Errorf("got checkpoint %d, want it before the unstored dead letter at %s", now, at)
	}
	w.exec("GRANT INSERT ON daybook.letters TO " + role)
	w.waitForKeyState("b", "parked")
	w.waitForCheckpoint(at)
	if diff := cmp.Diff([]string{"good"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
}

// A shutdown or a lost lease in the middle of a retry leaves the dead letter unchanged.
func TestInterruptedRetryChangesNothing(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, how := range []string{"shutdown", "lost"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			w, clock := newWorld(t), newManualClock()
			var calls atomic.Int64
			inside := make(chan struct{}, 1)
			w.handle = func(ctx context.Context, _ pgx.Tx, _ eventstore.RecordedEvent) error {
				if calls.Add(1) != 2 {
					return errBad
				}
				inside <- struct{}{}
				<-ctx.Done()
				return errors.New("this error must be ignored")
			}
			w.append("a", "v")
			stop := w.run(w.worker(Config{Clock: clock.Now, Lease: 300 * time.Millisecond}))
			w.waitForKeyState("a", "retrying")
			before := w.deadLetter("a")
			clock.advance(time.Second)
			<-inside
			if how == "shutdown" {
				stop()
			} else {
				w.exec("UPDATE daybook.segments SET epoch = epoch + 1, owner = 'another', expires_at = clock_timestamp() + interval '1 hour' WHERE consumer = $1", testConsumer)
				w.eventually("the retry has started", func() bool { return calls.Load() == 2 && len(inside) == 0 })
				stop()
			}
			if diff := cmp.Diff(before, w.deadLetter("a")); diff != "" {
				t.Errorf("dead letter (-before +after):\n%s", diff)
			}
			if got := w.keyState("a"); got != "retrying" {
				t.Errorf("got key state %q, want retrying", got)
			}
		})
	}
}

// An unavailable dependency holds up all keys and uses no attempts. A single event tests for its recovery, and then
// full batches resume.
func TestOutageHoldsAllKeys(t *testing.T) {
	t.Parallel()
	w, unavailable := newWorld(t), newValueSet("v3")
	w.failOn(unavailable)
	var at eventstore.Position
	for i := range 9 {
		at = w.append(fmt.Sprint("k", i), fmt.Sprint("v", i))
	}
	o := &batchObserver{}
	worker := w.worker(Config{Observer: o, Attempts: 1, Classify: func(error) eventstore.FailureKind { return eventstore.Environment }})
	w.run(worker)
	w.eventually("the worker waits", func() bool { return worker.Status().State == lease.Waiting && unavailable.lookups("v3") >= 4 })
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.letters"); n != 0 {
		t.Errorf("got %d dead letters, want 0", n)
	}
	if diff := cmp.Diff([]string{"v0", "v1", "v2"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	unavailable.remove("v3")
	w.waitForCheckpoint(at)
	if diff := cmp.Diff([]string{"v0", "v1", "v2", "v3", "v4", "v5", "v6", "v7", "v8"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	w.eventually("the last batch is observed", func() bool { // the observer is called after the commit
		events := 0
		for _, n := range o.sizes() {
			events += n
		}
		return events >= 9
	})
	if diff := cmp.Diff([]int{3, 1, 5}, o.sizes()); diff != "" {
		t.Errorf("sizes of the committed batches (-want +got):\n%s", diff)
	}
}

// batchObserver records the sizes of committed batches.
type batchObserver struct {
	eventstore.NopObserver
	mu  sync.Mutex
	all []int
}

// ObserveBatch implements [eventstore.Observer].
func (o *batchObserver) ObserveBatch(b eventstore.BatchObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if b.Err == nil {
		o.all = append(o.all, b.Events)
	}
}

func (o *batchObserver) sizes() []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.all)
}

// The consumer stops before a failed event that would exceed MaxParked.
func TestMaxParkedStopsConsumer(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		if strings.HasPrefix(string(e.Data), "bad") {
			return errBad
		}
		return nil
	}
	w.append("a", "bad1")
	w.append("b", "bad2")
	w.append("c", "good1")
	w.append("a", "behind") // its key is blocked already
	last := w.append("d", "good2")
	w.append("e", "bad3")
	w.append("f", "good3")
	worker := w.worker(Config{MaxParked: 2, Classify: permanent})
	w.run(worker)
	w.eventually("the worker stops", func() bool { return worker.Status().State == lease.Stopped })
	if reason := worker.Status().Reason; !strings.Contains(reason, "MaxParked") || !strings.Contains(reason, `"s-e"`) || !strings.Contains(reason, "it is bad") {
		t.Errorf("got reason %q, want MaxParked, the stream and the handler's error", reason)
	}
	if diff := cmp.Diff([]string{"good1", "good2"}, w.appliedValues()); diff != "" {
		t.Error(diff)
	}
	if got := w.checkpoint(); got != last.Ordinal() {
		t.Errorf("got checkpoint %d, want %s", got, last)
	}
}
