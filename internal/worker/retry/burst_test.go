package retry_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

const (
	tick       = 10 * time.Millisecond // a worker handles one message per tick
	normalRate = 300.0                 // arrivals per second
	surgeRate  = 1500.0                // arrivals per second during the surge
	surgeStart = 10 * time.Second
	surgeEnd   = 20 * time.Second
)

// burstResult describes the queue during a simulated surge.
type burstResult struct {
	peak    int           // maximum depth at the end of a tick
	longest time.Duration // maximum time that a message waited
	empty   int           // the first second after the surge in which the queue was empty
	// estimate is Drain's result at the end of the surge.
	estimate retry.Estimate
}

// simulateBurst runs workers until the queue is empty, for at most ten simulated minutes. arrive returns the number of
// arrivals in a tick, given their mean.
func simulateBurst(t *testing.T, workers int, arrive func(mean float64) int) burstResult {
	t.Helper()
	var b burstResult
	var waiting []time.Duration // arrival times
	for at := time.Duration(0); at < 10*time.Minute; at += tick {
		if at == surgeEnd {
			b.estimate = retry.Drain(int64(len(waiting)), float64(workers)*100, normalRate)
		}
		mean := normalRate
		if at >= surgeStart && at < surgeEnd {
			mean = surgeRate
		}
		for range arrive(mean * tick.Seconds()) {
			waiting = append(waiting, at)
		}
		for range min(workers, len(waiting)) {
			b.longest = max(b.longest, at-waiting[0])
			waiting = waiting[1:]
		}
		b.peak = max(b.peak, len(waiting))
		if at >= surgeEnd && len(waiting) == 0 {
			b.empty = int(at / time.Second)
			return b
		}
	}
	t.Fatalf("%d workers: the queue never emptied", workers)
	return b
}

// With steady arrivals the results are exact. The estimate counts from the end of the surge, at second 20.
func TestDrainPredictsSteadyBurst(t *testing.T) {
	t.Parallel()
	steady := func(mean float64) int { return int(math.Round(mean)) }
	for _, c := range []struct{ workers, peak, longest, empty, eta int }{
		{4, 11_000, 28, 129, 110},
		{8, 7000, 9, 33, 14},
		{16, 0, 0, 20, 0},
	} {
		got := simulateBurst(t, c.workers, steady)
		if got.peak != c.peak || int(math.Round(got.longest.Seconds())) != c.longest || got.empty != c.empty {
			t.Errorf("%d workers: %+v, want a depth of %d, %d s, empty in second %d", c.workers, got, c.peak, c.longest, c.empty)
		}
		if want := time.Duration(c.eta) * time.Second; got.estimate.Never || got.estimate.ETA != want {
			t.Errorf("%d workers: %+v, want %v", c.workers, got.estimate, want)
		}
	}
	if e := retry.Drain(11_000, 3*100, normalRate); !e.Never {
		t.Errorf("3 workers: got %+v, want never", e)
	}
}

// Arrivals are Poisson, and tolerances are six standard deviations (σ).
//
//   - Depth: the surge's 15,000 messages have σ = 122, which gives 740, plus 60 for messages queued before it.
//   - Wait: 740 divided by the throughput, rounded up.
//   - End: with 4 workers, 120 s of arrivals have σ = 219 and the queue shrinks by 100/s, which gives 13 s. With 8
//     workers, 139 and 500/s give 2 s.
//   - With 16 workers the load is 15/16. The depth exceeds 200, or 1/8 s of work, with a probability below one in a
//     million.
func TestDrainPredictsRandomBurst(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		random := rand.New(rand.NewPCG(seed, 5))
		poisson := func(mean float64) int {
			n := 0
			for p := random.Float64(); p > math.Exp(-mean); p *= random.Float64() {
				n++
			}
			return n
		}
		for _, c := range []struct {
			workers, peak, depth int
			longest, wait        float64
			empty, end           int
		}{
			{4, 11_000, 800, 27.5, 2, 129, 14},
			{8, 7000, 800, 8.75, 1, 33, 3},
			{16, 0, 200, 0, 0.13, 20, 1},
		} {
			got := simulateBurst(t, c.workers, poisson)
			if outside(float64(got.peak), float64(c.peak), float64(c.depth)) || outside(got.longest.Seconds(), c.longest, c.wait) ||
				outside(float64(got.empty), float64(c.empty), float64(c.end)) {
				t.Errorf("seed %d, %d workers: %+v, want a depth of %d ± %d, %v ± %v s, empty in second %d ± %d",
					seed, c.workers, got, c.peak, c.depth, c.longest, c.wait, c.empty, c.end)
			}
			if predicted := surgeEnd.Seconds() + got.estimate.ETA.Seconds(); outside(predicted, float64(got.empty)+1, float64(c.end)+1) {
				t.Errorf("seed %d, %d workers: empty in second %d, predicted %.0f", seed, c.workers, got.empty, predicted)
			}
		}
	}
}

func outside(got, want, tolerance float64) bool { return !(math.Abs(got-want) <= tolerance) }
