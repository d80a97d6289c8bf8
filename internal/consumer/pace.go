package consumer

import (
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

const (
	pausePerView = 5 * time.Millisecond
	maxPause     = 100 * time.Millisecond
)

type busyViewsKey struct{}

// Pauser is an [Applier] whose events are not always urgent.
type Pauser interface {
	// Pause returns how long to collect events after a batch that reached the end of the source.
	Pause() time.Duration
}

// applyPaced applies a batch. When several views are saturated, each then pauses, so that they run fewer and larger
// transactions and leave time for appends. A waiter in this process ends the pause.
func (a *application) applyPaced(batch Batch) error {
	if p, ok := a.w.spec.Applier.(Pauser); ok && !batch.More {
		err := a.apply(batch)
		if d := p.Pause(); err == nil && d > 0 {
			backoff.SleepOrWake(a.held, d, a.awaited)
		}
		return err
	}
	if batch.More || !a.w.spec.Applier.Relaxed() {
		return a.apply(batch)
	}
	busy := shared[atomic.Int64](a.pool, busyViewsKey{})
	others, previous := busy.Add(1)-1, a.lastBatch
	defer busy.Add(-1)
	a.lastBatch = time.Now()
	if err := a.apply(batch); err != nil {
		return err
	}
	if d := pauseAfter(batch.Events, a.lastBatch.Sub(previous), time.Since(a.lastBatch), others); d > 0 {
		backoff.SleepOrWake(a.held, d, a.awaited)
	}
	return nil
}

// pauseAfter returns the pause after a batch whose events arrived within an interval. A view is saturated if appends
// arrive faster than it could commit them one by one.
func pauseAfter(events []eventstore.RecordedEvent, interval, took time.Duration, others int64) time.Duration {
	var gaps time.Duration // between appends; the events of one append have one time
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
