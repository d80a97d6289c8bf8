package consumer

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// Pauser is an [Applier] that may delay events in order to get larger batches.
type Pauser interface {
	// Pause returns how long to collect events after a batch that reached the end of the source.
	Pause() time.Duration
}

// applyPaced applies a batch. At the end of its source, a view then collects events, so that it runs fewer and larger
// transactions. Other consumers do not, because they may start further work.
func (l *batchLoop) applyPaced(batch Batch) error {
	began := time.Now()
	if err := l.apply(batch); err != nil || batch.More {
		return err
	}
	if p, ok := l.w.spec.Applier.(Pauser); ok {
		l.Pace.Sleep(l.Held, time.Now().Add(p.Pause()))
	} else if l.w.spec.Applier.Relaxed() && !l.w.spec.Rebuild.Inactive { // a switch needs a build that is not behind
		l.Pace.Collect(demand.Batch{Began: began, Ended: time.Now(), Several: severalAppends(batch.Events)})
		if _, log := l.feed.(*LogFeed); !log || l.Pace.Board() == nil { // a store's log pauses in its Wait
			l.collect()
		}
	}
	return nil
}

// collect returns when the view's next batch is due.
func (l *batchLoop) collect() {
	for {
		changed := l.Pace.Changed()
		until := l.Pace.CollectsUntil()
		if l.Pace.Wanted() || !time.Now().Before(until) {
			return
		}
		l.Pace.NoteRest(until)
		if !backoff.SleepOrWake(l.Held, time.Until(until), changed.Done()) {
			return
		}
	}
}

// severalAppends relies on the events of one append sharing a timestamp.
func severalAppends(events []eventstore.RecordedEvent) bool {
	return len(events) > 1 && !events[0].RecordedAt.Equal(events[len(events)-1].RecordedAt)
}

// awaitCheckpoint returns when the progress past unselected events must be stored, or zero if there is none. A demand
// for it ends the feed's next wait.
func (l *batchLoop) awaitCheckpoint() (due time.Time) {
	var demanded context.Context
	if !l.Applied().Covers(l.reached) {
		demanded = l.Pace.Changed()
		due = l.Pace.ReadersDue(l.storedAt)
	}
	if log, ok := l.feed.(*LogFeed); ok {
		log.interrupt = demanded
	}
	return due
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
