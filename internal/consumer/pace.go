package consumer

import (
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

const (
	pausePerView = 5 * time.Millisecond
	maxPause     = 100 * time.Millisecond
)

type busyViewsKey struct{}

// Pauser is an [Applier] that may delay events in order to get larger batches.
type Pauser interface {
	// Pause returns how long to collect events after a batch that reached the end of the source.
	Pause() time.Duration
}

// applyPaced applies a batch. When several views are saturated, each then pauses, so that they run fewer and larger
// transactions and leave time for appends. A waiter in this process ends the pause.
func (l *batchLoop) applyPaced(batch Batch) error {
	if p, ok := l.w.spec.Applier.(Pauser); ok && !batch.More {
		err := l.apply(batch)
		if d := p.Pause(); err == nil && d > 0 {
			backoff.SleepOrWake(l.Held, d, l.awaited)
		}
		return err
	}
	if batch.More || !l.w.spec.Applier.Relaxed() {
		return l.apply(batch)
	}
	busy := lease.Shared[atomic.Int64](l.Pool, busyViewsKey{})
	others, previous := busy.Add(1)-1, l.lastBatch
	defer busy.Add(-1)
	l.lastBatch = time.Now()
	if err := l.apply(batch); err != nil {
		return err
	}
	if d := pauseAfter(batch.Events, l.lastBatch.Sub(previous), time.Since(l.lastBatch), others); d > 0 {
		backoff.SleepOrWake(l.Held, d, l.awaited)
	}
	return nil
}

// pauseAfter returns the pause after a batch that took the given time, and whose events arrived within interval. others
// is the number of other busy views. There is no pause unless the view is saturated, which means that appends arrive
// faster than it could commit them one by one.
func pauseAfter(events []eventstore.RecordedEvent, interval, took time.Duration, others int64) time.Duration {
	var gaps time.Duration // number of gaps between appends; the events of one append share a timestamp
	for i := 1; i < len(events); i++ {
		if !events[i].RecordedAt.Equal(events[i-1].RecordedAt) {
			gaps++
		}
	}
	if gaps*took <= interval {
		return 0
	}
	return min(time.Duration(others)*min(took, pausePerView), maxPause)
}

// rate returns this segment's share of Rebuild.Throttle in events per second, or 0 if there is no limit.
func (w *Worker) rate() float64 {
	if w.spec.Rebuild.Throttle == nil {
		return 0
	}
	return float64(w.spec.Rebuild.Throttle()) / float64(max(w.spec.Segments, 1))
}

// throttle waits until the next transaction may begin, and returns how many of n events it may apply. A transaction
// gets the events of a tenth of a second, so that the load is even and a new limit takes effect soon. If transactions take
// longer, it gets the events of that time, because it could not reach the rate otherwise.
func (l *batchLoop) throttle(n int) int {
	rate := l.w.rate()
	if rate == 0 {
		return n
	}
	backoff.Sleep(l.Held, time.Until(l.throttledUntil))
	return min(n, max(int(rate/10), int(rate*l.steadyTook.Seconds()), 1))
}

// chargeThrottle delays the transaction that follows one of n events.
func (l *batchLoop) chargeThrottle(n int) {
	if rate := l.w.rate(); rate > 0 {
		l.throttledUntil = time.Now().Add(time.Duration(float64(n) / rate * float64(time.Second)))
	}
}
