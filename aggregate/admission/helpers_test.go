package admission_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
)

const (
	serviceTime   = 10 * time.Millisecond
	clientTimeout = time.Second
)

func newGate(t testing.TB, cfg admission.Config) *admission.Gate {
	t.Helper()
	g, err := admission.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// singleSlot fixes the concurrency limit of cfg at 1.
func singleSlot(cfg admission.Config) admission.Config {
	cfg.MinConcurrency, cfg.MaxConcurrency = 1, 1
	return cfg
}

// result is the outcome of one request.
type result struct {
	class   admission.Class
	tenant  string
	arrived time.Duration // since the start of the simulation
	took    time.Duration
	err     error
}

func (a result) inTime() bool { return a.err == nil && a.took <= clientTimeout }

// simulation runs clients and a server in virtual time.
type simulation struct {
	gate     *admission.Gate
	begin    time.Time
	mu       sync.Mutex
	results  []result
	clients  sync.WaitGroup
	inFlight atomic.Int64
	peak     atomic.Int64 // the highest value of inFlight
}

func newSimulation(g *admission.Gate) *simulation { return &simulation{gate: g, begin: time.Now()} }

// send starts a client that runs work through the gate and times out after a second.
func (sim *simulation) send(r admission.Request, work func(context.Context) error) {
	begin := time.Now()
	sim.clients.Go(func() {
		ctx, cancel := context.WithDeadline(context.Background(), begin.Add(clientTimeout))
		defer cancel()
		n := sim.inFlight.Add(1)
		for peak := sim.peak.Load(); n > peak && !sim.peak.CompareAndSwap(peak, n); peak = sim.peak.Load() {
		}
		pass, err := sim.gate.Admit(ctx, r)
		if err == nil {
			err = work(ctx)
			pass.Done(err)
		}
		sim.inFlight.Add(-1)
		sim.mu.Lock()
		defer sim.mu.Unlock()
		sim.results = append(sim.results, result{r.Class, r.Tenant, begin.Sub(sim.begin), time.Since(begin), err})
	})
}

// elapse advances the virtual clock of a testing/synctest bubble. It takes no real time.
func elapse(d time.Duration) {
	if time.Now().Year() != 2000 { // the year in which a bubble's clock starts
		panic("elapse called outside a synctest bubble")
	}
	time.Sleep(d)
}

// poisson sends requests at random intervals, on average rate per second, for the given duration.
func (sim *simulation) poisson(r *rand.Rand, rate float64, duration time.Duration, request func() admission.Request) {
	end := time.Now().Add(duration)
	for {
		elapse(time.Duration(r.ExpFloat64() / rate * float64(time.Second)))
		if !time.Now().Before(end) {
			return
		}
		sim.send(request(), work)
	}
}

// work takes ten milliseconds and ignores cancellation.
func work(context.Context) error {
	elapse(serviceTime)
	return nil
}

// finish waits for all clients, checks that the gate is empty, and returns the results.
func (sim *simulation) finish(t *testing.T) []result {
	t.Helper()
	sim.clients.Wait()
	wantEmpty(t, sim.gate)
	return sim.results
}

func wantEmpty(t testing.TB, g *admission.Gate) {
	t.Helper()
	if s := g.Stats(); s.Waiting() != 0 || s.Tenants != 0 || s.Running != 0 || s.Operators != 0 {
		t.Errorf("the gate is not empty: %+v", s)
	}
}

// fractionInTime returns the fraction of the matching requests that were served in time. A nil match selects all.
func fractionInTime(results []result, match func(result) bool) float64 {
	all, good := 0, 0
	for _, a := range results {
		if match == nil || match(a) {
			all++
			if a.inTime() {
				good++
			}
		}
	}
	return float64(good) / float64(max(all, 1))
}

// servedLatencies returns the sorted latencies of the matching requests that were served.
func servedLatencies(results []result, match func(result) bool) []time.Duration {
	var times []time.Duration
	for _, a := range results {
		if a.err == nil && (match == nil || match(a)) {
			times = append(times, a.took)
		}
	}
	slices.Sort(times)
	return times
}

func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))]
}

// admitCall is a call of Admit that runs in its own goroutine, in a synctest bubble.
type admitCall struct {
	class    admission.Class
	pass     *admission.Pass
	err      error
	took     time.Duration
	returned atomic.Bool // set after the fields above
	cancel   context.CancelFunc
}

// startAdmit calls Admit in a new goroutine. It returns once the request is admitted, rejected or queued.
func startAdmit(t *testing.T, g *admission.Gate, r admission.Request, timeout time.Duration) *admitCall {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	if timeout > 0 {
		ctx, cancel = context.WithTimeout(t.Context(), timeout)
	}
	q := &admitCall{class: r.Class, cancel: cancel}
	begin := time.Now()
	go func() {
		q.pass, q.err = g.Admit(ctx, r)
		q.took = time.Since(begin)
		q.returned.Store(true)
	}()
	synctest.Wait()
	return q
}

func normal(tenant string) admission.Request { return admission.Request{Tenant: tenant} }

func withClass(class admission.Class) admission.Request { return admission.Request{Class: class} }

// wantRejected checks that the request was rejected for the given reason.
func (q *admitCall) wantRejected(t *testing.T, reason admission.Reason) *admission.OverloadedError {
	t.Helper()
	synctest.Wait()
	var over *admission.OverloadedError
	if !q.returned.Load() || q.pass != nil || !errors.As(q.err, &over) || !errors.Is(q.err, admission.ErrOverloaded) || over.Reason != reason {
		t.Fatalf("got returned %t, pass %v and error %v, want a rejection with reason %q", q.returned.Load(), q.pass != nil, q.err, reason)
	}
	return over
}

func (q *admitCall) wantAdmitted(t *testing.T) *admission.Pass {
	t.Helper()
	synctest.Wait()
	if !q.returned.Load() || q.err != nil || q.pass == nil {
		t.Fatalf("got returned %t and error %v, want the request admitted", q.returned.Load(), q.err)
	}
	return q.pass
}

func (q *admitCall) wantQueued(t *testing.T) {
	t.Helper()
	synctest.Wait()
	if q.returned.Load() {
		t.Fatalf("Admit returned with error %v, want the request still queued", q.err)
	}
}

func retryAfter(t *testing.T, err error) time.Duration {
	var over *admission.OverloadedError
	if !errors.As(err, &over) {
		t.Errorf("got error %v, want an OverloadedError", err)
		return clientTimeout
	}
	return over.RetryAfter
}
