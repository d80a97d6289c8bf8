package admission_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
)

// A full queue evicts from the lowest class. Within a class, it evicts the newest request of the tenant with the most
// waiters.
func TestEvictionOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{Queue: 4}))
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		bulk := func(tenant string) *admitCall {
			return startAdmit(t, g, admission.Request{Class: admission.Bulk, Tenant: tenant}, 0)
		}
		a1, a2, b1, n1 := bulk("a"), bulk("a"), bulk("b"), startAdmit(t, g, normal(""), 0)
		bulk("a").wantRejected(t, admission.OverShare)
		c1 := startAdmit(t, g, withClass(admission.Critical), 0)
		a2.wantRejected(t, admission.Displaced)
		c2 := startAdmit(t, g, withClass(admission.Critical), 0)
		b1.wantRejected(t, admission.Displaced) // a and b have one waiter each, and b is served last
		c3 := startAdmit(t, g, withClass(admission.Critical), 0)
		a1.wantRejected(t, admission.Displaced)
		startAdmit(t, g, withClass(admission.Bulk), 0).wantRejected(t, admission.QueueFull)
		startAdmit(t, g, normal(""), 0).wantRejected(t, admission.QueueFull)
		c4 := startAdmit(t, g, withClass(admission.Critical), 0)
		n1.wantRejected(t, admission.Displaced)
		startAdmit(t, g, withClass(admission.Critical), 0).wantRejected(t, admission.QueueFull) // the queue bound also applies to Critical
		if s := g.Stats(); s.Critical != 4 || s.Normal != 0 || s.Bulk != 0 || s.Shed.Displaced != 4 || s.Shed.QueueFull != 3 || s.Shed.OverShare != 1 {
			t.Errorf("got %+v, want 4 critical waiters, and 4 Displaced, 3 QueueFull and 1 OverShare rejections", s)
		}
		for _, c := range []*admitCall{c1, c2, c3, c4} {
			c.wantQueued(t)
			running.Done(nil)
			running = c.wantAdmitted(t)
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

func TestHigherClassIsAdmittedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{}))
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		b, n, c := startAdmit(t, g, withClass(admission.Bulk), 0), startAdmit(t, g, withClass(admission.Normal), 0), startAdmit(t, g, withClass(admission.Critical), 0)
		for _, q := range []*admitCall{c, n, b} {
			q.wantQueued(t)
			running.Done(nil)
			running = q.wantAdmitted(t)
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

// A full queue makes room for a tenant that has fewer waiters than another.
func TestTenantsShareFullQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{Queue: 4}))
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		var flood []*admitCall
		for range 4 {
			flood = append(flood, startAdmit(t, g, normal("flood"), 0))
		}
		startAdmit(t, g, normal("flood"), 0).wantRejected(t, admission.QueueFull)
		first, second := startAdmit(t, g, normal("quiet"), 0), startAdmit(t, g, normal("quiet"), 0)
		flood[3].wantRejected(t, admission.OverShare)
		flood[2].wantRejected(t, admission.OverShare)
		startAdmit(t, g, normal("quiet"), 0).wantRejected(t, admission.QueueFull) // both tenants have two waiters
		third := startAdmit(t, g, normal("other"), 0)
		second.wantRejected(t, admission.OverShare)
		startAdmit(t, g, normal("flood"), 0).wantRejected(t, admission.OverShare)
		for _, q := range []*admitCall{flood[0], first, third, flood[1]} {
			q.wantQueued(t)
			running.Done(nil)
			running = q.wantAdmitted(t)
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

func TestMaxWaitPerClass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{}))
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		c, n, b := startAdmit(t, g, withClass(admission.Critical), 0), startAdmit(t, g, withClass(admission.Normal), 0), startAdmit(t, g, withClass(admission.Bulk), 0)
		elapse(3 * time.Second)
		for q, want := range map[*admitCall]time.Duration{c: 2 * time.Second, n: time.Second, b: 500 * time.Millisecond} {
			q.wantRejected(t, admission.WaitedTooLong)
			if q.took != want {
				t.Errorf("rejected after %v, want %v", q.took, want)
			}
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

// newMeasuredGate returns a gate whose latency estimate is one second, and the pass that holds its only slot.
func newMeasuredGate(t *testing.T) (*admission.Gate, *admission.Pass) {
	t.Helper()
	g := newGate(t, singleSlot(admission.Config{MaxWaitNormal: time.Minute}))
	pass := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
	elapse(time.Second)
	pass.Done(nil)
	if s := g.Stats(); s.ServiceTime != time.Second {
		t.Fatalf("got service time %v, want 1s", s.ServiceTime)
	}
	return g, startAdmit(t, g, normal(""), 0).wantAdmitted(t)
}

func TestUnreachableDeadlineIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, running := newMeasuredGate(t)
		startAdmit(t, g, normal(""), 900*time.Millisecond).wantRejected(t, admission.Stale)
		soon, late := startAdmit(t, g, normal(""), 1500*time.Millisecond), startAdmit(t, g, normal(""), 10*time.Second)
		elapse(time.Second)
		soon.wantRejected(t, admission.Stale)
		if soon.took < 500*time.Millisecond || soon.took > 501*time.Millisecond {
			t.Errorf("rejected after %v, want 500ms, when the deadline becomes unreachable", soon.took)
		}
		running.Done(nil)
		late.wantAdmitted(t).Done(nil)
		wantEmpty(t, g)
	})
}

// A latency estimate that is too high must not reject all requests forever.
func TestIdleGateIgnoresLatencyEstimate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, running := newMeasuredGate(t)
		running.Done(context.Canceled)
		for i := 0; g.Stats().ServiceTime > 100*time.Millisecond; i++ {
			if i > 100 {
				t.Fatalf("got service time %v after %d fast requests, want at most 100ms", g.Stats().ServiceTime, i)
			}
			pass := startAdmit(t, g, normal(""), 100*time.Millisecond).wantAdmitted(t)
			elapse(serviceTime)
			pass.Done(nil)
		}
		// A request that timed out would have taken longer, so it must not lower the estimate.
		before := g.Stats().ServiceTime
		pass := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		elapse(time.Millisecond)
		pass.Done(context.DeadlineExceeded)
		if after := g.Stats().ServiceTime; after != before {
			t.Errorf("got service time %v after a timeout, want %v", after, before)
		}
	})
}

func TestEndedContextIsNotAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{}))
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for _, class := range []admission.Class{admission.Normal, admission.Operator} {
			if pass, err := g.Admit(ctx, withClass(class)); pass != nil || !errors.Is(err, context.Canceled) || errors.Is(err, admission.ErrOverloaded) {
				t.Errorf("%v: got pass %v and error %v, want only context.Canceled", class, pass, err)
			}
		}
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		cancelled, timed := startAdmit(t, g, normal(""), 0), startAdmit(t, g, normal(""), 100*time.Millisecond)
		cancelled.cancel()
		elapse(time.Second)
		synctest.Wait()
		if !errors.Is(cancelled.err, context.Canceled) || cancelled.pass != nil {
			t.Errorf("cancelled request: got error %v, want context.Canceled and no pass", cancelled.err)
		}
		if timed.pass != nil || timed.err == nil || timed.took != 100*time.Millisecond {
			t.Errorf("request with a deadline: got error %v after %v, want an error after 100ms", timed.err, timed.took)
		}
		if s := g.Stats(); s.Waiting() != 0 || s.Running != 1 || s.Cancelled < 3 {
			t.Errorf("got %+v, want 0 waiting, 1 running and at least 3 cancelled", s)
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

// If a request gets a slot just as its context ends, the request does not run and the next request gets the slot.
func TestCancellationDuringAdmissionReleasesSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{}))
		for i := range 500 {
			running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
			cancelled, next := startAdmit(t, g, normal(""), 0), startAdmit(t, g, normal(""), 0)
			cancelled.cancel()
			running.Done(nil)
			synctest.Wait()
			if !cancelled.returned.Load() || cancelled.pass != nil || !errors.Is(cancelled.err, context.Canceled) {
				t.Fatalf("round %d: got returned %t, pass %t and error %v, want context.Canceled and no pass", i, cancelled.returned.Load(), cancelled.pass != nil, cancelled.err)
			}
			next.wantAdmitted(t).Done(nil)
			wantEmpty(t, g)
		}
		if s := g.Stats(); s.Admitted != 1000 || s.Cancelled != 500 {
			t.Errorf("got %+v, want 1000 admitted and 500 cancelled", s)
		}
	})
}

func TestOperatorIsAlwaysAdmitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{Queue: 1}))
		running, waiting := startAdmit(t, g, normal(""), 0).wantAdmitted(t), startAdmit(t, g, withClass(admission.Critical), 0)
		var passes []*admission.Pass
		for range 100 {
			passes = append(passes, startAdmit(t, g, withClass(admission.Operator), time.Nanosecond).wantAdmitted(t))
		}
		if s := g.Stats(); s.Operators != 100 || s.Running != 1 {
			t.Errorf("got %+v, want 100 operators and 1 running", s)
		}
		for _, p := range passes {
			p.Done(nil)
			p.Done(nil)
		}
		waiting.wantQueued(t)
		running.Done(nil)
		waiting.wantAdmitted(t).Done(nil)
		wantEmpty(t, g)
	})
}

func TestDoneTwiceReleasesOneSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{}))
		first := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		a, b := startAdmit(t, g, normal(""), 0), startAdmit(t, g, normal(""), 0)
		first.Done(nil)
		first.Done(errors.New("late"))
		pass := a.wantAdmitted(t)
		b.wantQueued(t)
		pass.Done(nil)
		b.wantAdmitted(t).Done(nil)
		(*admission.Pass)(nil).Done(nil)
		wantEmpty(t, g)
	})
}

type recordingObserver struct {
	eventstore.NopObserver
	mu    sync.Mutex
	seen  []eventstore.AdmissionObservation
	gate  func() *admission.Gate
	panic bool
}

func (observer *recordingObserver) ObserveAdmission(o eventstore.AdmissionObservation) {
	if observer.panic {
		panic("observer")
	}
	observer.gate().Stats() // deadlocks if the gate holds its lock
	observer.mu.Lock()
	defer observer.mu.Unlock()
	observer.seen = append(observer.seen, o)
}

func TestObserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *admission.Gate
		observer := &recordingObserver{gate: func() *admission.Gate { return g }}
		g = newGate(t, singleSlot(admission.Config{Queue: 1, Observer: observer}))
		running, waiting := startAdmit(t, g, normal("a"), 0).wantAdmitted(t), startAdmit(t, g, normal("b"), 0)
		startAdmit(t, g, normal("c"), 0).wantRejected(t, admission.QueueFull)
		elapse(serviceTime)
		running.Done(nil)
		waiting.wantAdmitted(t).Done(nil)
		startAdmit(t, g, withClass(admission.Operator), 0).wantAdmitted(t).Done(nil)
		var got []string
		for _, o := range observer.seen {
			got = append(got, o.Class+" "+o.Tenant)
			if o.Limit != 1 || (o.Err != nil) != (o.Tenant == "c") || (o.Waited == serviceTime) != (o.Tenant == "b") {
				t.Errorf("got %+v, want limit 1, an error only for tenant c and a wait only for tenant b", o)
			}
		}
		if want := []string{"normal a", "normal c", "normal b", "operator "}; !slices.Equal(got, want) {
			t.Errorf("got observations %q, want %q", got, want)
		}
		// A panic in the observer must not leak the slot.
		observer.panic = true
		func() {
			defer func() { _ = recover() }()
			_, _ = g.Admit(t.Context(), normal(""))
			t.Error("Admit returned, want the observer's panic")
		}()
		wantEmpty(t, g)
	})
}

func TestUnknownClass(t *testing.T) {
	g := newGate(t, admission.Config{})
	for _, c := range []admission.Class{-1, 4} {
		if pass, err := g.Admit(t.Context(), withClass(c)); pass != nil || !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%v: got pass %v and error %v, want ErrInvalid", c, pass, err)
		}
	}
	if _, err := admission.ParseClass("Bulk"); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("got %v, want ErrInvalid", err)
	}
	for c := admission.Normal; c <= admission.Operator; c++ {
		if got, err := admission.ParseClass(c.String()); got != c || err != nil {
			t.Errorf("parsing %v: got %v, %v, want the same class", c, got, err)
		}
	}
	if c, err := admission.ParseClass(""); c != admission.Normal || err != nil {
		t.Errorf("parsing the empty string: got %v, %v, want normal", c, err)
	}
}

func TestNewValidatesConfig(t *testing.T) {
	_, err := admission.New(admission.Config{Queue: -1, MaxWaitBulk: -1, MinConcurrency: -1, InitialConcurrency: 1 << 30})
	for _, field := range []string{"admission: New", "Queue", "MaxWaitBulk", "MinConcurrency", "InitialConcurrency"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("got error %v, want it to mention %s", err, field)
		}
	}
	for _, c := range []admission.Config{{MinConcurrency: 9, MaxConcurrency: 8}, {MinConcurrency: 3, InitialConcurrency: 2}, {MaxConcurrency: 3, InitialConcurrency: 5}} {
		if _, err := admission.New(c); err == nil {
			t.Errorf("New accepted the invalid config %+v", c)
		}
	}
	for c, limit := range map[*admission.Config]int{
		{}: 20, {MaxConcurrency: 2}: 2, {MinConcurrency: 30}: 30, {MinConcurrency: 300}: 300, {InitialConcurrency: 2}: 0, {InitialConcurrency: 500}: 500,
	} {
		g, err := admission.New(*c)
		switch {
		case limit == 0 && err == nil:
			t.Errorf("New accepted the invalid config %+v", *c)
		case limit != 0 && (err != nil || g.Stats().Limit != limit):
			t.Errorf("%+v: got error %v, want a gate with limit %d", *c, err, limit)
		}
	}
}
