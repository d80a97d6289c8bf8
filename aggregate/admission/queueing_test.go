package admission_test

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
)

var seeds = []uint64{1, 2, 3, 4, 5}

const (
	offeredRate = 120.0 // requests per second; the capacity is 100
	minute      = 60 * time.Second
)

// This is the baseline without a gate. Every request is queued, and most are served after their client has timed out.
func TestUnboundedQueueServesFewInTime(t *testing.T) {
	for _, seed := range seeds {
		r := rand.New(rand.NewPCG(seed, 0))
		arrived, good := 0, 0
		var now, free float64
		for {
			now += r.ExpFloat64() / offeredRate
			if now >= minute.Seconds() {
				break
			}
			free = max(now, free) + serviceTime.Seconds()
			arrived++
			if free-now <= clientTimeout.Seconds() {
				good++
			}
		}
		inTime := float64(good) / float64(arrived)
		t.Logf("seed %d: %.1f %% in time", seed, 100*inTime)
		if inTime < 0.04 || inTime > 0.12 {
			t.Errorf("seed %d: got %.1f %% in time without a gate, want about 7 %%", seed, 100*inTime)
		}
	}
}

func TestShortQueueServesMostInTime(t *testing.T) {
	for _, seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			sim := newSimulation(newGate(t, singleSlot(admission.Config{})))
			sim.poisson(rand.New(rand.NewPCG(seed, 0)), offeredRate, minute, func() admission.Request { return normal("") })
			results := sim.finish(t)
			times := servedLatencies(results, nil)
			inTime, p99 := fractionInTime(results, nil), quantile(times, 0.99)
			t.Logf("seed %d: %d requests, %.1f %% in time, median %v, p99 %v", seed, len(results), 100*inTime, quantile(times, 0.5), p99)
			if inTime < 0.80 || p99 > 250*time.Millisecond {
				t.Errorf("seed %d: got %.1f %% in time and p99 %v, want at least 80 %% and at most 250ms", seed, 100*inTime, p99)
			}
		})
	}
}

// A long queue with a bounded wait serves as many requests as a short queue, but with a latency near the timeout.
func TestLongQueueHasHighLatency(t *testing.T) {
	for _, seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			sim := newSimulation(newGate(t, singleSlot(admission.Config{Queue: 10000, MaxWaitNormal: clientTimeout})))
			sim.poisson(rand.New(rand.NewPCG(seed, 0)), offeredRate, minute, func() admission.Request { return normal("") })
			results := sim.finish(t)
			times := servedLatencies(results, nil)
			inTime, median := fractionInTime(results, nil), quantile(times, 0.5)
			t.Logf("seed %d: %.1f %% in time, median %v", seed, 100*inTime, median)
			if inTime < 0.80 || median < 900*time.Millisecond || median > clientTimeout {
				t.Errorf("seed %d: got %.1f %% in time and median %v, want over 80 %% and nearly 1s", seed, 100*inTime, median)
			}
		})
	}
}

func TestCriticalRequestsSurviveOverload(t *testing.T) {
	for _, seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			sim := newSimulation(newGate(t, singleSlot(admission.Config{})))
			r := rand.New(rand.NewPCG(seed, 0))
			sim.poisson(r, offeredRate, minute, func() admission.Request {
				switch p := r.Float64(); {
				case p < 0.2:
					return withClass(admission.Critical)
				case p < 0.8:
					return withClass(admission.Normal)
				}
				return withClass(admission.Bulk)
			})
			results := sim.finish(t)
			times := servedLatencies(results, nil)
			class := func(c admission.Class) float64 {
				return fractionInTime(results, func(a result) bool { return a.class == c })
			}
			critical, usual, bulk := class(admission.Critical), class(admission.Normal), class(admission.Bulk)
			t.Logf("seed %d: in time: all %.1f %%, critical %.2f %%, normal %.1f %%, bulk %.1f %%; p99 %v",
				seed, 100*fractionInTime(results, nil), 100*critical, 100*usual, 100*bulk, quantile(times, 0.99))
			if critical < 0.99 || usual < bulk || fractionInTime(results, nil) < 0.80 {
				t.Errorf("seed %d: served in time: critical %.2f %%, normal %.1f %%, bulk %.1f %%; want 99 %% of critical, normal above bulk, and 80 %% overall", seed, 100*critical, 100*usual, 100*bulk)
			}
		})
	}
}
