package admission_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	overloadDuration = time.Minute
	recoveryTime     = 2 * time.Second
	calmDuration     = 20 * time.Second
)

// runOverloadThenCalm sends ten times the capacity for overloadFor, then a moderate load for twenty seconds. The
// moderate load depends only on the seed.
func runOverloadThenCalm(t *testing.T, seed uint64, overloadFor time.Duration) (later, during []result, inFlight int64, tenants int) {
	synctest.Test(t, func(t *testing.T) {
		sim, n := newSimulation(newGate(t, singleSlot(admission.Config{}))), 0
		request := func() admission.Request {
			n++
			s := sim.gate.Stats()
			tenants = max(tenants, s.Tenants)
			if s.Waiting() > 20 || s.Running > 1 {
				t.Fatalf("got %+v, want at most 20 waiting and 1 running", s)
			}
			return admission.Request{Class: admission.Class(n % 3), Tenant: fmt.Sprint(n)}
		}
		sim.poisson(rand.New(rand.NewPCG(seed, 1)), 1000, overloadFor, request)
		elapse(time.Until(sim.begin.Add(overloadFor)))
		n = 0
		sim.poisson(rand.New(rand.NewPCG(seed, 2)), 70, calmDuration, request)
		for _, a := range sim.finish(t) {
			switch {
			case a.arrived < overloadFor:
				during = append(during, a)
			case a.arrived >= overloadFor+recoveryTime:
				later = append(later, a)
			}
		}
		inFlight = sim.peak.Load()
	})
	return later, during, inFlight, tenants
}

// The gate gets ten times its capacity for a minute, and every request has its own tenant. Its state stays bounded and
// the server runs at capacity. Latency is back to normal two seconds after the overload.
func TestTenfoldOverload(t *testing.T) {
	testscale.Long(t)
	testSeeds := seeds[:1]
	if testscale.Factor() >= 1 {
		testSeeds = seeds[:3]
	}
	for _, seed := range testSeeds {
		baseline, _, _, _ := runOverloadThenCalm(t, seed, 0)
		later, during, inFlight, tenants := runOverloadThenCalm(t, seed, overloadDuration)
		baselineP99, p99 := quantile(servedLatencies(baseline, nil), 0.99), quantile(servedLatencies(later, nil), 0.99)
		served := float64(len(servedLatencies(during, nil))) / overloadDuration.Seconds()
		t.Logf("seed %d: p99 %v, without the overload %v; %.1f served a second, %d in flight and %d tenants at most", seed, p99, baselineP99, served, inFlight, tenants)
		if len(later) < 1000 || p99 > baselineP99+serviceTime || fractionInTime(later, nil) < 0.99 {
			t.Errorf("seed %d: after the overload, got p99 %v over %d requests, want about %v; got %.2f %% in time, want 99 %%", seed, p99, len(later), baselineP99, 100*fractionInTime(later, nil))
		}
		// In flight are 20 queued requests, one running request, and a few that are being rejected.
		if served < 99 || inFlight > 50 || tenants > 20 {
			t.Errorf("seed %d: got %.1f served a second, %d in flight and %d tenants, want at least 99, at most 50 and at most 20", seed, served, inFlight, tenants)
		}
	}
}

// RetryAfter has jitter, stays within its bounds, and grows with the number of rejected requests.
func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := rand.New(rand.NewPCG(1, 0))
		g := newGate(t, singleSlot(admission.Config{Queue: 20, MaxWaitNormal: time.Hour, Rand: r.Float64}))
		running := startAdmit(t, g, normal(""), 0).wantAdmitted(t)
		waiting := make([]*admitCall, 0, 20)
		fillQueue := func() {
			for len(waiting) < 20 {
				waiting = append(waiting, startAdmit(t, g, normal(""), 0))
			}
		}
		reject := func(n int) (least, mean, most time.Duration) {
			least = time.Hour
			for range n {
				after := startAdmit(t, g, normal(""), 0).wantRejected(t, admission.QueueFull).RetryAfter
				least, most, mean = min(least, after), max(most, after), mean+after/time.Duration(n)
			}
			return least, mean, most
		}
		fillQueue()
		if least, _, most := reject(50); least < 100*time.Millisecond || most > 300*time.Millisecond || least == most {
			t.Errorf("before the first measurement: got %v to %v, want 100ms to 300ms", least, most)
		}
		for range 100 { // at 10 ms per request, a queue of 20 drains in 200 ms
			elapse(serviceTime)
			running.Done(nil)
			running, waiting = waiting[0].wantAdmitted(t), waiting[1:]
			fillQueue()
		}
		if p := g.Stats().Pace; p != serviceTime {
			t.Errorf("got pace %v, want %v", p, serviceTime)
		}
		elapse(10 * time.Second) // lets the backlog of earlier rejections drain
		if least, mean, most := reject(40); least < 100*time.Millisecond || least > 200*time.Millisecond || most < 300*time.Millisecond || most > 900*time.Millisecond ||
			mean < 250*time.Millisecond || mean > 550*time.Millisecond {
			t.Errorf("backlog of 20 to 60 requests of 10ms: got %v to %v with mean %v, want about 200ms to 600ms, ±50 %% jitter", least, most, mean)
		}
		reject(1000)
		if _, mean, _ := reject(40); mean < 7*time.Second || mean > 14*time.Second {
			t.Errorf("after 1000 more rejections: got mean %v, want about 10s", mean)
		}
		reject(4000)
		if least, _, most := reject(100); least < 10*time.Second || most > 30*time.Second || most < 25*time.Second {
			t.Errorf("after 4000 more rejections: got %v to %v, want 10s to 30s", least, most)
		}
		running.Done(nil)
		for _, sim := range waiting {
			sim.wantAdmitted(t).Done(nil)
		}
		wantEmpty(t, g)
	})
}

// Clients that honour RetryAfter are all served eventually, without a retry storm.
func TestRetryingClientsAreServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := newSimulation(newGate(t, singleSlot(admission.Config{})))
		attempts, late := 0, 0
		for range 2000 {
			sim.clients.Go(func() {
				for {
					sim.mu.Lock()
					attempts++
					sim.mu.Unlock()
					pass, err := sim.gate.Admit(t.Context(), normal(""))
					if err == nil {
						_ = work(t.Context())
						pass.Done(nil)
						break
					}
					elapse(retryAfter(t, err))
				}
				if time.Since(sim.begin) > time.Minute {
					sim.mu.Lock()
					late++
					sim.mu.Unlock()
				}
			})
		}
		sim.finish(t)
		t.Logf("%d attempts for 2000 requests, done after %v", attempts, time.Since(sim.begin))
		// At full capacity, the 2000 requests take 20 s.
		if attempts > 20000 || late > 0 {
			t.Errorf("got %d attempts and %d requests served after more than a minute, want at most 20000 and 0", attempts, late)
		}
	})
}
