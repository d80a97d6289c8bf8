package consumer

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// recordingObserver records failures and the counts of blocked keys as text.
type recordingObserver struct {
	eventstore.NopObserver
	mu               sync.Mutex
	failures, counts []string
}

// ObserveFailure implements [eventstore.Observer].
func (o *recordingObserver) ObserveFailure(f eventstore.FailureObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failures = append(o.failures, fmt.Sprintf("%s v%d %s: %s, attempt %d, parked %t: %v", f.Consumer, f.Version, f.Type, f.Kind, f.Attempt, f.Parked, f.Err))
}

// ObserveParked implements [eventstore.Observer].
func (o *recordingObserver) ObserveParked(p eventstore.ParkedObservation) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := fmt.Sprintf("%d retrying, %d parked, %d draining, has oldest %t", p.Retrying, p.Parked, p.Draining, !p.Oldest.IsZero())
	if len(o.counts) == 0 || o.counts[len(o.counts)-1] != now {
		o.counts = append(o.counts, now)
	}
}

func (o *recordingObserver) snapshot() (failures, counts []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.failures), slices.Clone(o.counts)
}

// The observer receives each failure with its kind and attempt. It receives the counts of blocked keys at the takeover
// and after each change, which is enough for a gauge.
func TestObserverReceivesFailuresAndCounts(t *testing.T) {
	t.Parallel()
	w, bad, clock, o := newWorld(t), newValueSet("a1", "b1"), newManualClock(), &recordingObserver{}
	w.failOn(bad)
	cfg := Config{Clock: clock.Now, Attempts: 2, Observer: o}
	stop := w.run(w.worker(cfg))
	w.eventually("the takeover is observed", func() bool { _, counts := o.snapshot(); return len(counts) == 1 })
	w.append("a", "a1", "a2")
	w.waitForKeyState("a", "retrying")
	clock.advance(time.Minute)
	w.waitForKeyState("a", "parked")
	stop()
	w.run(w.worker(cfg)) // the next owner reports the keys that it loads
	bad.remove("a1")
	w.startRedrive(0, 0, 1, "true")
	w.waitForKeyState("a", "")
	w.append("b", "b1")
	w.waitForKeyState("b", "retrying")
	w.eventually("three failures are observed", func() bool { f, _ := o.snapshot(); return len(f) == 3 })

	failures, counts := o.snapshot()
	if diff := cmp.Diff([]string{
		"tested v1 test.happened: transient, attempt 1, parked false: value a1: it is bad",
		"tested v1 test.happened: transient, attempt 2, parked true: value a1: it is bad",
		"tested v1 test.happened: transient, attempt 1, parked false: value b1: it is bad",
	}, failures); diff != "" {
		t.Errorf("failures (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{
		"0 retrying, 0 parked, 0 draining, has oldest false",
		"1 retrying, 0 parked, 0 draining, has oldest true",
		"0 retrying, 1 parked, 0 draining, has oldest true",
		"0 retrying, 0 parked, 1 draining, has oldest true",
		"0 retrying, 0 parked, 0 draining, has oldest false",
		"1 retrying, 0 parked, 0 draining, has oldest true",
	}, counts); diff != "" {
		t.Errorf("counts of blocked keys (-want +got):\n%s", diff)
	}
}

// Retries that exceed the budget are postponed, and use no attempt.
func TestRetriesRespectBudget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keys, floor = 40, 1
	budget := &retry.Budget{Share: 0.1, Floor: floor}
	w, clock := newWorld(t), newManualClock()
	bad := newValueSet("v")
	w.failOn(bad)
	for i := range keys {
		w.append(fmt.Sprint("k", i), "v")
	}
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 1000, RetryBase: time.Millisecond, RetryCap: time.Millisecond, Budget: budget}))
	w.eventually("all keys are blocked", func() bool { return queryValue[int](w, "SELECT count(*)::int FROM daybook.letters") == keys })
	retries := func() int { return queryValue[int](w, "SELECT sum(attempts)::int FROM daybook.letters") - keys }
	const allowed = 10 * floor // per 10 s; the share of the first attempts is lower
	for window := range 3 {
		clock.advance(11 * time.Second)
		w.eventually("retries run in this window", func() bool { return retries() > window*allowed })
		for range 8 { // all 40 keys are due at each step
			clock.advance(time.Second)
			<-time.After(2 * clockPoll)
		}
		if n := retries(); n > (window+1)*2*allowed {
			t.Fatalf("got %d retries in %d s, want at most %d per 10 s", n, (window+1)*19, allowed)
		}
	}
}
