package admission_test

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// backend simulates a server whose latency grows with concurrency: linearly at first, then quadratically from
// contention.
type backend struct {
	running    atomic.Int64
	done       atomic.Int64
	contention atomic.Int64 // slowdown per pair of concurrent requests, in millionths
}

func (b *backend) work(context.Context) error {
	n := float64(b.running.Add(1))
	defer b.running.Add(-1)
	slower := 1 + 0.02*(n-1) + float64(b.contention.Load())/1e6*n*(n-1)
	elapse(time.Duration(float64(serviceTime) * slower))
	b.done.Add(1)
	return nil
}

// phase is one period of an overload run, with its results.
type phase struct {
	contention int64
	duration   time.Duration
	rate       float64 // completions per second in the second half of the phase
	limit      float64 // average limit in the second half
}

// runOverload sends 1,500 requests a second through a gate, and returns the phases with their results.
func runOverload(t *testing.T, cfg admission.Config, phases []phase) []phase {
	out := make([]phase, len(phases))
	synctest.Test(t, func(t *testing.T) {
		sim, b, r := newSimulation(newGate(t, cfg)), &backend{}, rand.New(rand.NewPCG(7, 0))
		for i, p := range phases {
			b.contention.Store(p.contention)
			begin, inSecondHalf, done := time.Now(), false, int64(0)
			samples, sum := 0, 0
			for time.Since(begin) < p.duration {
				elapse(time.Duration(r.ExpFloat64() / 1500 * float64(time.Second)))
				sim.send(normal(""), b.work)
				if !inSecondHalf && time.Since(begin) >= p.duration/2 {
					inSecondHalf, done = true, b.done.Load()
				}
				if inSecondHalf {
					samples++
					sum += sim.gate.Stats().Limit
				}
			}
			p.rate = float64(b.done.Load()-done) / (p.duration / 2).Seconds()
			p.limit = float64(sum) / float64(max(samples, 1))
			out[i] = p
		}
		sim.finish(t)
	})
	return out
}

// The limit falls when contention rises, and recovers afterwards. Throughput stays near that of the best fixed limit.
func TestAdaptiveLimitFollowsContention(t *testing.T) {
	testscale.Long(t)
	healthy, degraded := phase{contention: 2000, duration: 40 * time.Second}, phase{contention: 20000, duration: 40 * time.Second}
	// The best fixed limit is about sqrt(0.98 / contention).
	best := func(limit int, p phase) float64 {
		if testscale.Factor() < 1 {
			p.duration /= 4 // a fixed limit needs no time to converge
		}
		return runOverload(t, admission.Config{MinConcurrency: limit, MaxConcurrency: limit}, []phase{p})[0].rate
	}
	bestHealthy, bestDegraded := best(22, healthy), best(7, degraded)
	got := runOverload(t, admission.Config{InitialConcurrency: 100}, []phase{healthy, degraded, healthy})
	for i, want := range []float64{bestHealthy, bestDegraded, bestHealthy} {
		t.Logf("phase %d: %.0f/s, the best fixed limit %.0f/s; limit %.1f on average", i+1, got[i].rate, want, got[i].limit)
		if got[i].rate < 0.8*want {
			t.Errorf("phase %d: got %.0f/s, want at least 80 %% of %.0f/s", i+1, got[i].rate, want)
		}
	}
	if got[0].limit > 40 || got[1].limit > 0.7*got[0].limit || got[2].limit < 1.3*got[1].limit {
		t.Errorf("got average limits %.1f, %.1f, %.1f, want a fall from 100, a further fall, and a rise", got[0].limit, got[1].limit, got[2].limit)
	}
}

// A cancelled request changes neither the limit nor the latency estimate.
func TestAdaptiveLimitIgnoresUnmeasuredRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		batches := func(took time.Duration, err error) admission.Stats {
			g := newGate(t, admission.Config{InitialConcurrency: 10})
			for range 400 {
				var passes []*admission.Pass
				for range 10 {
					passes = append(passes, startAdmit(t, g, normal(""), 0).wantAdmitted(t))
				}
				elapse(took)
				for _, p := range passes {
					p.Done(err)
				}
				elapse(time.Millisecond)
			}
			wantEmpty(t, g)
			return g.Stats()
		}
		if s := batches(time.Millisecond, context.Canceled); s.Limit != 10 || s.ServiceTime != 0 {
			t.Errorf("got limit %d and service time %v, want 10 and 0", s.Limit, s.ServiceTime)
		}
		// A request of zero duration must not cause a division by zero.
		if s := batches(0, nil); s.Limit != 10 || s.ServiceTime != 0 {
			t.Errorf("got limit %d and service time %v, want 10 and 0", s.Limit, s.ServiceTime)
		}
		if s := batches(time.Millisecond, nil); s.Limit == 10 || s.ServiceTime != time.Millisecond {
			t.Errorf("got limit %d and service time %v, want a limit other than 10, and 1ms", s.Limit, s.ServiceTime)
		}
	})
}

func TestConcurrentClientsWithAdaptiveLimit(t *testing.T) {
	runClients(t, newGate(t, admission.Config{}), 64, 50, 64)
}

// After a quiet period, the limit is still high enough for a burst.
func TestAdaptiveLimitAdmitsBurstAfterQuietPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := newSimulation(newGate(t, admission.Config{}))
		sim.poisson(rand.New(rand.NewPCG(3, 0)), 20, minute, func() admission.Request { return normal("") })
		if limit := sim.gate.Stats().Limit; limit < 20 {
			t.Errorf("got limit %d, want at least the initial 20", limit)
		}
		for range 40 {
			sim.send(normal(""), work)
		}
		if inTime := fractionInTime(sim.finish(t), nil); inTime < 1 {
			t.Errorf("got %.2f %% served in time, want 100 %%", 100*inTime)
		}
	})
}
