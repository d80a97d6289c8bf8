// Package headroom finds out how many calls an outside party can take beyond those of a caller's fixed workers.
//
// A [Window] measures the calls in rounds. If work has waited during a round, and the calls took about as long as usual,
// the window gets more places. It loses them as the calls get slower or fail. The design note docs/adr/dispatcher.md
// gives the reasons for these rules.
package headroom

import (
	"math"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	// A slowdown is a round's latency divided by the usual one. The calls in flight are multiplied by tolerated / slowdown,
	// so they settle where the two are equal. Beyond doubtful, the usual latency is measured again in the next period.
	doubtful, tolerated = 1.2, 1.4
	// A period lasts for minPeriod, times periodStep as often as it takes to exceed periodCalls usual latencies.
	minPeriod   = 20 * time.Second
	periodStep  = 8
	periodCalls = 16
	// minSamples is the least size of a round.
	minSamples = 16
	// Calls that are quicker than minLatency need no places.
	minLatency = 10 * time.Millisecond
	// Growth pauses if it has led to failures. The pause doubles each time.
	minPause, maxPause = 2 * time.Second, 10 * time.Minute
	// Growth stops when the process uses maxMemory more than it did without places. That counts again once the window has
	// had none for collectAfter, by when the collector has seen the end of their calls.
	maxMemory, collectAfter = 256 << 20, 10 * time.Second
)

// Window holds the places for the calls of one outside party. It is safe for concurrent use. The zero value never has any.
type Window struct {
	// Workers is the most calls that run without a place, and Max the most places.
	Workers, Max int

	memory func() uint64 // replaces usedMemory in tests

	mu              sync.Mutex
	places, running int
	usual           time.Duration // 0 until a round has measured it
	round           round
	latency         time.Duration // of the last round
	restartAt       time.Time     // zero unless that was doubtful, and work has waited
	pause           time.Duration
	pausedUntil     time.Time
	baseMemory      uint64
	hadPlacesAt     time.Time
}

// round measures the calls that start first after a change of the places.
type round struct {
	number                  int
	size, started, finished int     // of its samples
	logSum                  float64 // of their latencies
	failures, peak          int     // of all calls
	wanted                  bool
	follows                 bool      // a growth
	notBefore               time.Time // for its samples
}

// Call is a call in flight.
type Call struct {
	began time.Time
	round int // 1 + the number of the round whose sample it is, or 0
}

// Places returns how many calls may run in addition to those of the workers.
func (w *Window) Places() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.places
}

// Want records that a call has to wait, because it has neither a worker nor a place.
func (w *Window) Want() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.round.wanted = true
}

// Start records the start of a call, on a worker or a place. Pass the result to Finish.
func (w *Window) Start(now time.Time) Call {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running == 0 && now.Sub(w.restartAt) > w.latency { // it was idle when the period began, so it slowed nobody
		w.restartAt = time.Time{}
	}
	if !w.restartAt.IsZero() && !now.Before(w.restartAt) {
		w.restart(now)
	}
	r := &w.round
	w.running++
	r.peak = max(r.peak, w.running)
	r.size = max(r.size, minSamples)
	if r.started == r.size || w.running > w.Workers+w.places || now.Before(r.notBefore) { // the calls of lost places must end first
		return Call{began: now}
	}
	r.started++
	return Call{began: now, round: r.number + 1}
}

// Finish records the end of a call. Each failure takes a place away at once, because a party that refuses calls beyond a
// limit does so without delay.
func (w *Window) Finish(c Call, now time.Time, failed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	r := &w.round
	w.running--
	if failed {
		r.failures++
		w.places = max(w.places-1, 0)
	}
	if c.round != r.number+1 {
		return
	}
	if failed { // its time says nothing, so another call takes its turn
		r.started--
	} else {
		r.finished++
		r.logSum += math.Log(float64(max(now.Sub(c.began), 1)))
	}
	if 4*r.finished >= 3*r.size { // the slowest calls hold up no round
		w.endRound(now)
	}
}

func (w *Window) endRound(now time.Time) {
	r, before := w.round, w.places
	latency := time.Duration(math.Exp(r.logSum / float64(r.finished)))
	if w.usual == 0 {
		w.usual = latency
	}
	w.usual = min(w.usual, (w.usual+latency)/2)
	slowdown := float64(latency) / float64(max(w.usual, 1))
	w.latency = latency
	if slowdown <= doubtful || !r.wanted {
		w.restartAt = time.Time{}
	} else if w.restartAt.IsZero() {
		w.restartAt = w.nextPeriod(now)
	}
	w.judgeGrowth(now)
	factor := min(max(tolerated/slowdown, 0.5), tolerated)
	switch {
	case w.usual < minLatency:
		w.places, w.usual = 0, 0
	case factor < 1 || r.wanted && !now.Before(w.pausedUntil) && w.hasMemory(now):
		w.places = min(max(min(w.places, r.peak)+int((factor-1)*float64(r.peak)), 0), w.Max)
	default:
		w.places = min(w.places, 2*r.peak)
	}
	if w.places > 0 {
		w.hadPlacesAt = now
	}
	w.round = round{number: r.number + 1, size: r.peak + w.places - before, follows: w.places > before}
}

// judgeGrowth pauses the growth if the last one has led to failures.
func (w *Window) judgeGrowth(now time.Time) {
	switch r := w.round; {
	case !r.follows:
	case 8*r.failures > r.size:
		w.pause = min(max(2*w.pause, minPause), maxPause)
		w.pausedUntil = now.Add(w.pause)
	case w.pause > minPause:
		w.pause /= 2
	default:
		w.pause = 0
	}
}

// nextPeriod returns when the next period begins. Periods follow the wall clock, so all windows that crowd one party
// restart together, even in different processes. Otherwise each would take the load of the others for the party's usual
// latency.
func (w *Window) nextPeriod(now time.Time) time.Time {
	length := minPeriod
	for length < periodCalls*w.usual {
		length *= periodStep
	}
	return now.Truncate(length).Add(length)
}

// restart gives up three quarters of the places, and measures the usual latency again once their calls have ended.
func (w *Window) restart(now time.Time) {
	w.places /= 4
	w.usual = 0
	w.restartAt = time.Time{}
	w.round = round{number: w.round.number + 1, notBefore: now.Add(w.latency)}
}

func (w *Window) hasMemory(now time.Time) bool {
	read := usedMemory
	if w.memory != nil {
		read = w.memory
	}
	used := read()
	if w.places == 0 && now.Sub(w.hadPlacesAt) > collectAfter {
		w.baseMemory = used
	}
	return used < w.baseMemory+maxMemory
}

// usedMemory returns the bytes of the live heap and the stacks.
func usedMemory() uint64 {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() + samples[1].Value.Uint64()
}
