package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

const (
	// gateTimeout is how long waiting timers occupy a worker before they are released.
	gateTimeout = 500 * time.Millisecond
	// GateTimeoutWaiting replaces gateTimeout once timers are known to be waiting, because releasing and claiming them
	// again costs writes.
	GateTimeoutWaiting = 2 * time.Second
	// GateMinBackoff and gateMaxBackoff limit the pause between checks.
	GateMinBackoff, gateMaxBackoff = 20 * time.Millisecond, 100 * time.Millisecond
	// gateFirstBackoff replaces GateMinBackoff until timers are known to be waiting. A consumer that only rests needs one
	// commit to let them pass.
	gateFirstBackoff = 4 * time.Millisecond
	// gateCacheTime is how long the result of a check is reused for further timers.
	gateCacheTime = time.Second
	// A check reads at most gatePages pages. A consumer that lags further blocks all timers.
	gatePages, gatePageSize = 20, 100
	// markLifetime is how long an unused mark stays valid.
	markLifetime = time.Minute
	// markSpan is the most positions that may be drawn after a valid mark. It is half of the range within which the SQL
	// function writing_since can compare positions.
	markSpan = 1 << 23
)

// timerGate holds timers back until the events and replies recorded before their due time are processed.
type timerGate struct {
	sources [2]consumer.Source // of events and of replies

	mu              sync.Mutex
	processedBefore time.Time // all events and replies recorded before this time are processed
	checkedAt       time.Time // the local time of the check that set processedBefore
	mark            *logMark  // left by the last check, if it found open appends
	waits           timerWait
	waitSeenAt      time.Time // when this process first saw the current wait
	warned          bool      // about the current wait
}

// timerWait describes the timers that the gate holds back. All times except firstDue are by the local clock.
type timerWait struct {
	since     time.Time // when the earliest timer became eligible to fire; zero if none is waiting
	firstDue  time.Time // the due time of the earliest timer
	cause     string
	firstSeen time.Time // when the earliest timer was last seen waiting
	anySeen   time.Time // when any timer was last seen waiting
}

// over reports whether no timer has been seen waiting for the duration expiry, for example because it was cancelled.
func (w timerWait) over(now time.Time, expiry time.Duration) bool {
	return w.since.IsZero() || now.Sub(w.anySeen) > expiry
}

// logMark pairs a time with the log position of that time. Once all appends that were open at the mark have ended, every
// event recorded before it is visible.
type logMark struct {
	at    time.Time
	drawn int64     // the last position that was drawn at that time
	used  time.Time // local time of the last check that used it
}

// expired reports whether m is too old to distinguish earlier appends from later ones.
func (m *logMark) expired(now logMark) bool {
	drawn := now.drawn - m.drawn
	return drawn < 0 || drawn > markSpan || now.used.Sub(m.used) > markLifetime
}

// awaitReady splits timers, sorted by due time, into those that may fire and the rest. It returns when some are ready, or
// after a timeout.
//
// A timer waits for all events and replies recorded before its due time, including uncommitted ones and those hidden by
// an open append. Later events do not delay it, so constant load cannot starve it. Dead letters count as processed;
// see [Saga.findHeldUp] for the timers that wait for them.
func (sg *Saga) awaitReady(ctx context.Context, db *pgxpool.Pool, due []timers.Timer) (ready, later []timers.Timer, err error) {
	timeout := gateTimeout
	pause := backoff.Exponential{Min: gateFirstBackoff, Max: gateMaxBackoff}
	if since, _ := sg.waitsSince(); !since.IsZero() {
		timeout = GateTimeoutWaiting
		pause.Min = GateMinBackoff
	}
	timeout = min(timeout, sg.cfg.Lease/4)
	asker := &demand.Asker{DB: db, Schema: sg.Store.Schema}
	for began := time.Now(); ; pause.Sleep(ctx) {
		n, cause := sg.countReady(ctx, db, asker, due)
		switch {
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		case n > 0, time.Since(began) >= timeout:
			sg.reportWait(due, n, cause)
			return due[:n], due[n:], nil
		}
	}
}

// reportWait records that n of the timers may fire, and logs a wait that needs an operator, and its end.
func (sg *Saga) reportWait(due []timers.Timer, n int, cause error) {
	why := "the saga has not processed all earlier events and replies: check the health of its consumers in the process that runs them"
	if cause != nil {
		why = cause.Error()
	}
	now := time.Now()
	_, ends := sg.gate.note(due, n, why, now, sg.waitExpiry())
	checkFailed := cause != nil && !errors.Is(cause, errOpenAppend)
	switch {
	case ends && sg.gate.endWarning():
		sg.log.Info("due timers are firing again")
	case n == 0 && sg.gate.beginWarning(checkFailed, now):
		sg.log.Warn("due timers are waiting", "reason", why)
	}
}

// beginWarning reports whether to warn about the current wait, which happens once. Short waits for events are normal
// under load.
func (g *timerGate) beginWarning(checkFailed bool, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.warned || !checkFailed && now.Sub(g.waitSeenAt) < overdueAfter {
		return false
	}
	g.warned = true
	return true
}

// endWarning reports whether the wait that has ended had a warning.
func (g *timerGate) endWarning() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	warned := g.warned
	g.warned = false
	return warned
}

// waitExpiry returns how long a wait lasts after a timer was last seen waiting. It is well above the time after which a
// released timer is checked again.
func (sg *Saga) waitExpiry() time.Duration { return 2 * (GateTimeoutWaiting + sg.cfg.Poll) }

// note updates the wait after a check that admitted the first n of the due timers. It reports whether the wait has just
// begun or ended.
func (g *timerGate) note(due []timers.Timer, n int, why string, now time.Time, expiry time.Duration) (begins, ends bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	w := &g.waits
	over := w.over(now, expiry)
	if n > 0 {
		// A retried timer may be due before the waiting ones. Its firing does not end their wait.
		if !w.since.IsZero() && !due[n-1].Due.Before(w.firstDue) {
			*w = timerWait{}
			return false, true
		}
		return false, false
	}
	if over {
		g.waitSeenAt = now
		g.warned = false
	}
	first := due[0]
	eligible := first.Visible
	if first.Attempts == 0 && first.Due.Before(eligible) { // an expired lease moves Visible, but the wait began earlier
		eligible = first.Due
	}
	since := now.Add(-max(first.ClaimedAt.Sub(eligible), 0)) // uses only a difference of database times, so clock skew is harmless
	switch {
	case over, first.Due.Before(w.firstDue), now.Sub(w.firstSeen) > expiry:
		w.since, w.firstDue, w.firstSeen = since, first.Due, now
	case first.Due.Equal(w.firstDue):
		w.firstSeen = now
		if since.Before(w.since) {
			w.since = since
		}
	}
	w.cause, w.anySeen = why, now
	return over, false
}

// waitsSince returns the start and the cause of the current wait. The time is zero if no timer is waiting.
func (sg *Saga) waitsSince() (time.Time, string) {
	g := &sg.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waits.over(time.Now(), sg.waitExpiry()) {
		return time.Time{}, ""
	}
	return g.waits.since, g.waits.cause
}

// countReady returns how many of the timers may fire. It asks the consumers that hold back the others for their progress.
func (sg *Saga) countReady(ctx context.Context, db *pgxpool.Pool, asker *demand.Asker, due []timers.Timer) (int, error) {
	g := &sg.gate
	g.mu.Lock()
	before, fresh, earlier := g.processedBefore, time.Since(g.checkedAt) < gateCacheTime, g.mark
	g.mu.Unlock()
	if fresh && sg.cfg.Clock == nil && due[len(due)-1].Due.Before(before) {
		return len(due), nil
	}
	checkedAt := time.Now()
	b, err := sg.readBacklog(ctx, db, earlier)
	if err != nil {
		return 0, err
	}
	g.mu.Lock()
	g.mark = b.next
	if b.known {
		g.processedBefore, g.checkedAt = b.processedBefore, checkedAt
	}
	g.mu.Unlock()
	if !b.known {
		return 0, errOpenAppend
	}
	n := slices.IndexFunc(due, func(t timers.Timer) bool {
		if sg.cfg.Clock != nil { // due times from a custom clock cannot be compared with the times of events
			return len(b.lagging) > 0
		}
		return !t.Due.Before(b.processedBefore)
	})
	if n < 0 {
		return len(due), nil
	}
	if len(b.lagging) > 0 {
		asker.Reach(ctx, b.through, b.lagging...)
	}
	return n, nil
}

var errOpenAppend = errors.New("a transaction that appended events has not ended: `daybook status` names it")

// backlog is the result of one check for unprocessed events and replies.
type backlog struct {
	known           bool      // no open append hides events
	processedBefore time.Time // all events and replies recorded before this time are processed
	lagging         []string  // the consumers that have unprocessed events or replies
	through         int64     // the position up to which those were searched
	next            *logMark  // the mark for the next check
}

// readBacklog looks for unprocessed events and replies. While appends are open, the result is unknown until those that
// were open at an earlier mark have ended.
func (sg *Saga) readBacklog(ctx context.Context, db *pgxpool.Pool, earlier *logMark) (b backlog, err error) {
	var drawn *int64
	if earlier != nil {
		drawn = &earlier.drawn
	}
	log, err := sg.Store.ReadLog(ctx, db, drawn)
	if err != nil {
		return b, err
	}
	now := logMark{log.At, log.Drawn, time.Now()}
	if earlier != nil && earlier.expired(now) {
		earlier = nil
	}
	switch {
	case !log.Writing:
		b.known, b.processedBefore = true, now.at
	case earlier == nil:
		b.next = &now
	case log.StillWriting:
		b.next = &logMark{earlier.at, earlier.drawn, now.used}
	default:
		b.known, b.processedBefore, b.next = true, earlier.at, &now
	}
	// The stored types include those of versions that this process lacks.
	filters := []eventstore.Filter{{Types: distinct(append(log.Types, sg.types...))}, {}}
	for n, ref := range []registry.Ref{sg.Store.Events(), sg.Store.Replies()} {
		if !b.known {
			break
		}
		checkpoints, err := registry.Progress(ctx, db, ref)
		if err != nil || len(checkpoints) == 0 {
			return b, fmt.Errorf("saga: read the checkpoint of %s: %w", ref.Name, cmp.Or(err, errors.New("it is not registered: call App.Migrate")))
		}
		at, through, err := sg.firstUnprocessed(ctx, sg.gate.sources[n], filters[n], checkpoints)
		if lease.EndsTerm(err) {
			// The outbox was cleaned beyond the checkpoint. That is harmless if the checkpoint has moved since it was read,
			// or has yet to be set to the head. Only the consumer's owner can detect a real loss, and then it stops.
			if c, lookupErr := registry.Lookup(ctx, db, ref); !c.Stopped {
				at, err = &time.Time{}, lookupErr
			}
		}
		if err != nil {
			return b, fmt.Errorf("saga: read the backlog of %s: %w", ref.Name, err)
		}
		if at != nil {
			b.lagging = append(b.lagging, ref.Name)
			b.through = max(b.through, through.Ordinal())
			if at.Before(b.processedBefore) {
				b.processedBefore = *at
			}
		}
	}
	return b, nil
}

// firstUnprocessed returns the time at which the first event beyond the partitions' checkpoints was recorded. It returns
// nil if there is none, and the zero time if the consumer lags too far to find it. It also returns how far it has read.
// An event that a local step of this process has applied counts as processed, although the checkpoint may rest before it.
func (sg *Saga) firstUnprocessed(ctx context.Context, source consumer.Source, filter eventstore.Filter, checkpoints []int64) (*time.Time, eventstore.Position, error) {
	after := eventstore.PositionAt(slices.Min(checkpoints))
	filter.PageBytes = pagesize.Bytes
	for range gatePages {
		page, err := source.ReadPage(ctx, after, filter, gatePageSize)
		if err != nil {
			return nil, after, err
		}
		var first *time.Time
		for n := range page.Events {
			e := &page.Events[n]
			done := e.Partition < len(checkpoints) && e.Position.Ordinal() <= checkpoints[e.Partition] || eventApplier{sg}.AlreadyApplied(e)
			if !done && (first == nil || e.RecordedAt.Before(*first)) {
				first = &e.RecordedAt
			}
		}
		if first != nil || !page.Through.After(after) {
			return first, page.Through, nil
		}
		after = page.Through
	}
	return &time.Time{}, after, nil
}
