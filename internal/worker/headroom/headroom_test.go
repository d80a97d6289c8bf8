package headroom

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const usualLatency = 200 * time.Millisecond

// party answers a call, given the calls in flight with it and the time since the simulation began.
type party func(inFlight int, at time.Duration) (took time.Duration, failed bool)

func steady(int, time.Duration) (time.Duration, bool) { return usualLatency, false }

func slowsBeyond(capacity int) party {
	return func(inFlight int, _ time.Duration) (time.Duration, bool) {
		return usualLatency * time.Duration(max(inFlight, capacity)) / time.Duration(capacity), false
	}
}

// simulation lets callers with endless backlogs call one party, in steps of simulated time.
type simulation struct {
	party   party
	windows []*Window
	backlog int // the most calls that a caller wants in flight; 0 for no limit

	at       time.Duration
	flights  []flight
	running  map[*Window]int
	calls    int
	failures int
}

type flight struct {
	window *Window
	call   Call
	ends   time.Duration
	failed bool
}

func (s *simulation) addCaller(workers int) *Window {
	w := &Window{Workers: workers, Max: 4096, memory: func() uint64 { return 0 }}
	s.windows = append(s.windows, w)
	return w
}

// run returns the peak and the mean of the calls in flight.
func (s *simulation) run(length time.Duration) (peak, mean int) {
	const step = 5 * time.Millisecond
	if s.running == nil {
		s.running = map[*Window]int{}
	}
	s.calls, s.failures = 0, 0
	for end := s.at + length; s.at < end; s.at += step {
		now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC).Add(s.at)
		s.flights = slices.DeleteFunc(s.flights, func(f flight) bool {
			if f.ends > s.at {
				return false
			}
			s.running[f.window]--
			f.window.Finish(f.call, now, f.failed)
			return true
		})
		for _, w := range s.windows {
			s.fill(w, now)
		}
		peak = max(peak, len(s.flights))
		mean += len(s.flights)
	}
	return peak, mean / int(length/step)
}

func (s *simulation) fill(w *Window, now time.Time) {
	for s.backlog == 0 || s.running[w] < s.backlog {
		if s.running[w] >= w.Workers+w.Places() {
			w.Want()
			return
		}
		took, failed := s.party(len(s.flights)+1, s.at)
		s.flights = append(s.flights, flight{w, w.Start(now), s.at + took, failed})
		s.running[w]++
		if s.calls++; failed {
			s.failures++
		}
	}
}

func TestWindowStartsEmptyAndFillsWithinSeconds(t *testing.T) {
	s := &simulation{party: steady}
	w := s.addCaller(64)
	if peak, _ := s.run(usualLatency); peak != 64 {
		t.Errorf("%d calls started before the first answer, want 64", peak)
	}
	if s.run(6 * time.Second); w.Places() != w.Max {
		t.Errorf("after 6 s there are %d places, want %d", w.Places(), w.Max)
	}
}

func TestWindowGrowsDespiteScatterAndOccasionalFailures(t *testing.T) {
	for seed := range uint64(5) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := &simulation{backlog: 1000, party: func(int, time.Duration) (time.Duration, bool) {
			return time.Duration(float64(usualLatency) * math.Exp(0.7*random.NormFloat64())), random.IntN(50) == 0
		}}
		s.addCaller(64)
		s.run(10 * time.Second)
		if _, mean := s.run(40 * time.Second); mean < 750 {
			t.Errorf("seed %d: %d of 1,000 calls are in flight on average", seed, mean)
		}
	}
}

// Callers that join later measure a party that the others have slowed already.
func TestCallersTogetherDoNotFloodAPartyThatSlowsDown(t *testing.T) {
	for _, workers := range [][]int{{64}, {21, 21, 22}, {8, 64}, {8, 8, 8, 8, 8, 8}} {
		s := &simulation{party: slowsBeyond(100)}
		for _, n := range workers {
			s.addCaller(n)
			s.run(7 * time.Second)
		}
		s.run(time.Minute)
		if peak, mean := s.run(5 * time.Minute); peak > 200 || mean < 100 || mean > 160 {
			t.Errorf("workers %v: at most %d calls were in flight, and %d on average; want about 140", workers, peak, mean)
		}
	}
}

func TestWindowRecoversWhenThePartyBecomesSlowerForGood(t *testing.T) {
	s := &simulation{backlog: 1000, party: func(_ int, at time.Duration) (time.Duration, bool) {
		if at < 10*time.Second {
			return usualLatency, false
		}
		return 3 * usualLatency, false
	}}
	s.addCaller(64)
	s.run(40 * time.Second)
	if _, mean := s.run(time.Minute); mean != 1000 {
		t.Errorf("%d of 1,000 calls are in flight on average", mean)
	}
}

func TestPartyThatRefusesBeyondALimitIsRarelyTried(t *testing.T) {
	for _, limit := range []int{64, 70, 100, 500} {
		s := &simulation{party: func(inFlight int, _ time.Duration) (time.Duration, bool) {
			if inFlight > limit {
				return time.Millisecond, true
			}
			return usualLatency, false
		}}
		s.addCaller(64)
		s.run(time.Minute)
		if _, mean := s.run(5 * time.Minute); s.failures*1000 > s.calls || mean < limit*9/10 {
			t.Errorf("limit %d: %d of %d calls failed, with %d in flight on average", limit, s.failures, s.calls, mean)
		}
	}
}

func TestOutageTakesAllPlacesAndTheRecoveryStartsFromTheWorkers(t *testing.T) {
	down := false
	s := &simulation{backlog: 1000, party: func(int, time.Duration) (time.Duration, bool) { return usualLatency, down }}
	w := s.addCaller(64)
	s.run(5 * time.Second)
	down = true
	if s.run(5 * time.Second); w.Places() != 0 {
		t.Errorf("%d places are left in an outage", w.Places())
	}
	down = false
	if peak, _ := s.run(usualLatency); peak != 64 {
		t.Errorf("the recovery began with %d calls, want 64", peak)
	}
	if peak, _ := s.run(10 * time.Second); peak != 1000 {
		t.Errorf("the recovery reached %d of 1,000 calls", peak)
	}
}

func TestNoPlacesWithoutNeed(t *testing.T) {
	for name, s := range map[string]*simulation{
		"quick calls":     {party: func(int, time.Duration) (time.Duration, bool) { return time.Millisecond, false }},
		"nothing waiting": {party: steady, backlog: 60},
	} {
		w := s.addCaller(64)
		if s.run(10 * time.Second); w.Places() != 0 {
			t.Errorf("%s: there are %d places", name, w.Places())
		}
	}
}

func TestUnusedPlacesAreGivenUp(t *testing.T) {
	s := &simulation{party: steady, backlog: 1000}
	w := s.addCaller(64)
	s.run(5 * time.Second)
	s.backlog = 20
	if s.run(30 * time.Second); w.Places() > 40 {
		t.Errorf("%d places are kept for 20 calls", w.Places())
	}
}

func TestMemoryOfTheCallsEndsTheGrowth(t *testing.T) {
	const perCall = 2 << 20
	s := &simulation{party: steady}
	s.addCaller(64).memory = func() uint64 { return 1<<30 + uint64(len(s.flights))*perCall }
	if peak, _ := s.run(time.Minute); peak <= 64 || (peak-64)*perCall > 2*maxMemory {
		t.Errorf("%d calls of 2 MiB were in flight", peak)
	}
}
