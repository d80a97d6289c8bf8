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
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

const (
	// gateTimeout is how long blocked timers occupy a worker before they are released.
	gateTimeout = 500 * time.Millisecond
	// GateTimeoutWaiting replaces gateTimeout once timers are known to wait, because releasing and claiming costs writes.
	GateTimeoutWaiting = 2 * time.Second
	// GateMinBackoff and gateMaxBackoff limit the pause between checks.
	GateMinBackoff, gateMaxBackoff = 20 * time.Millisecond, 100 * time.Millisecond
	// gateCacheTime is how long a check admits further timers.
	gateCacheTime = time.Second
	// A check reads at most gatePages pages. A consumer that lags further blocks all timers.
	gatePages, gatePageSize = 20, 100
	// markFor is how long an unused mark stays valid.
	markFor = time.Minute
	// markSpan limits the positions drawn since a mark to half of the range that writing_since can compare.
	markSpan = 1 << 23
)

// timerGate holds timers back until the events and replies recorded before their due time are processed.
type timerGate struct {
	sources [2]consumer.Source // of events and of replies

	mu     sync.Mutex
	before time.Time // everything recorded before is processed
	looked time.Time // local time of that check
	mark   *logMark  // of a check that found open appends
	waits  timerWait
}

// timerWait describes the timers that the gate holds back. All times but first are local.
type timerWait struct {
	since     time.Time // when the earliest became eligible; zero: none waits
	first     time.Time // its due time
	cause     string
	firstSeen time.Time // when the earliest was last seen waiting
	anySeen   time.Time
}

// over reports whether no timer was seen waiting recently, for example because it was cancelled.
func (w timerWait) over(now time.Time, silence time.Duration) bool {
	return w.since.IsZero() || now.Sub(w.anySeen) > silence
}

// logMark is a moment of the log.
type logMark struct {
	at    time.Time
	drawn int64     // the last position that was drawn at that time
	used  time.Time // local time of the last check that used it
}

// expired reports whether m is too old to tell earlier appends from later ones.
func (m *logMark) expired(now logMark) bool {
	drawn := now.drawn - m.drawn
	return drawn < 0 || drawn > markSpan || now.used.Sub(m.used) > markFor
}

// awaitReady splits timers, sorted by due time, into those that may fire and the rest. It returns when some are ready, or
// after a timeout.
//
// A timer waits for all events and replies recorded before its due time, including uncommitted ones and those hidden by
// an open append. Later events do not delay it, so constant load cannot starve it. Dead letters count as processed.
func (sg *Saga) awaitReady(ctx context.Context, db *pgxpool.Pool, due []timers.Timer) (ready, later []timers.Timer, err error) {
	timeout := gateTimeout
	if since, _ := sg.waitsSince(); !since.IsZero() {
		timeout = GateTimeoutWaiting
	}
	timeout = min(timeout, sg.cfg.Lease/4)
	pause := backoff.Exponential{Min: GateMinBackoff, Max: gateMaxBackoff}
	for began := time.Now(); ; pause.Sleep(ctx) {
		n, cause := sg.countReady(ctx, db, due)
		switch {
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		case n > 0, time.Since(began) >= timeout:
			sg.reportWait(due, n, cause)
			return due[:n], due[n:], nil
		}
	}
}

// reportWait records that n of the timers may fire, and logs when waiting begins or ends.
func (sg *Saga) reportWait(due []timers.Timer, n int, cause error) {
	why := "the saga has not taken all events and replies that were recorded before: see its other parts, here or where it is at work"
	if cause != nil {
		why = cause.Error()
	}
	switch begins, ends := sg.gate.note(due, n, why, time.Now(), sg.waitExpiry()); {
	case ends:
		sg.log.Info("timers fire again")
	case begins && cause != nil:
		sg.log.Warn("timers that are due wait: it cannot be found out whether everything before them is taken", "error", cause.Error())
	case begins:
		sg.log.Warn("timers that are due wait until the saga has taken the events and replies that were recorded before")
	}
}

// waitExpiry is well above the time after which a released timer is checked again.
func (sg *Saga) waitExpiry() time.Duration { return 2 * (GateTimeoutWaiting + sg.cfg.Poll) }

func (s *timerGate) note(due []timers.Timer, n int, why string, now time.Time, silence time.Duration) (begins, ends bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.waits
	over := w.over(now, silence)
	if n > 0 {
		// One that is tried again may fire before those that wait.
		if !w.since.IsZero() && !due[n-1].Due.Before(w.first) {
			*w = timerWait{}
			return false, true
		}
		return false, false
	}
	first := due[0]
	eligible := first.Visible
	if first.Attempts == 0 && first.Due.Before(eligible) { // an expired lease moves Visible, but the wait began earlier
		eligible = first.Due
	}
	since := now.Add(-max(first.ClaimedAt.Sub(eligible), 0)) // that the clocks differ does not matter
	switch {
	case over, first.Due.Before(w.first), now.Sub(w.firstSeen) > silence:
		w.since, w.first, w.firstSeen = since, first.Due, now
	case first.Due.Equal(w.first):
		w.firstSeen = now
		if since.Before(w.since) {
			w.since = since
		}
	}
	w.cause, w.anySeen = why, now
	return over, false
}

// waitsSince returns since when and why timers wait. The time is zero if none does.
func (sg *Saga) waitsSince() (time.Time, string) {
	s := &sg.gate
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waits.over(time.Now(), sg.waitExpiry()) {
		return time.Time{}, ""
	}
	return s.waits.since, s.waits.cause
}

// countReady returns how many of the timers may fire.
func (sg *Saga) countReady(ctx context.Context, db *pgxpool.Pool, due []timers.Timer) (int, error) {
	s := &sg.gate
	s.mu.Lock()
	before, fresh, earlier := s.before, time.Since(s.looked) < gateCacheTime, s.mark
	s.mu.Unlock()
	if fresh && due[len(due)-1].Due.Before(before) {
		return len(due), nil
	}
	looked := time.Now()
	o, err := sg.readBacklog(ctx, db, earlier)
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	s.mark = o.next
	if o.known {
		s.before, s.looked = o.before, looked
	}
	s.mu.Unlock()
	switch {
	case !o.known:
		return 0, errOpenAppend
	case sg.cfg.Clock != nil && o.unprocessed: // due times are by another clock than those of events
		return 0, nil
	case sg.cfg.Clock != nil:
		return len(due), nil
	}
	for n, timer := range due {
		if !timer.Due.Before(o.before) {
			return n, nil
		}
	}
	return len(due), nil
}

var errOpenAppend = errors.New("a transaction that has appended has not ended: `daybook status` says whose it is")

// backlog is the result of a check.
type backlog struct {
	known       bool      // no open append hides events
	before      time.Time // everything recorded before is processed
	unprocessed bool
	next        *logMark // for the next check
}

// readBacklog looks for unprocessed events and replies. The result is unknown until the appends of a mark have ended.
func (sg *Saga) readBacklog(ctx context.Context, db *pgxpool.Pool, earlier *logMark) (o backlog, err error) {
	var drawn *int64
	if earlier != nil {
		drawn = &earlier.drawn
	}
	log, err := sg.Store.ReadLog(ctx, db, drawn)
	if err != nil {
		return o, err
	}
	now := logMark{log.At, log.Drawn, time.Now()}
	if earlier != nil && earlier.expired(now) {
		earlier = nil
	}
	switch {
	case !log.Writing:
		o.known, o.before = true, now.at
	case earlier == nil:
		o.next = &now
	case log.StillWriting:
		o.next = &logMark{earlier.at, earlier.drawn, now.used}
	default:
		o.known, o.before, o.next = true, earlier.at, &now
	}
	// The stored types include those of versions that this process lacks.
	filters := []eventstore.Filter{{Types: distinct(append(log.Types, sg.types...))}, {}}
	for n, ref := range []registry.Ref{sg.Store.Events(), sg.Store.Replies()} {
		if !o.known {
			break
		}
		applied, err := registry.Progress(ctx, db, ref)
		if err != nil || len(applied) == 0 {
			return o, fmt.Errorf("saga: read the checkpoint of %s: %w", ref.Name, cmp.Or(err, errors.New("it is not registered: call saga.Install or App.Migrate")))
		}
		at, err := firstUnprocessed(ctx, sg.gate.sources[n], filters[n], applied)
		if lease.EndsTerm(err) {
			// The outbox is cleaned beyond the checkpoint, which may have moved since it was read, or is yet to be set to
			// the head. Only the consumer's owner can tell that from a loss, and then it stops.
			if c, lookupErr := registry.Lookup(ctx, db, ref); !c.Stopped {
				at, err = &time.Time{}, lookupErr
			}
		}
		if err != nil {
			return o, fmt.Errorf("saga: read the backlog of %s: %w", ref.Name, err)
		}
		if at != nil {
			o.unprocessed = true
			if at.Before(o.before) {
				o.before = *at
			}
		}
	}
	return o, nil
}

// firstUnprocessed returns when the first event beyond the partitions' checkpoints was recorded: nil if there is none, and
// the zero time if the consumer lags too far to tell.
func firstUnprocessed(ctx context.Context, source consumer.Source, filter eventstore.Filter, applied []int64) (*time.Time, error) {
	after := eventstore.PositionAt(slices.Min(applied))
	filter.PageBytes = pagesize.Bytes
	for range gatePages {
		page, err := source.ReadPage(ctx, after, filter, gatePageSize)
		if err != nil {
			return nil, err
		}
		var first *time.Time
		for n := range page.Events {
			e := &page.Events[n]
			done := e.Partition < len(applied) && e.Position.Ordinal() <= applied[e.Partition]
			if !done && (first == nil || e.RecordedAt.Before(*first)) {
				first = &e.RecordedAt
			}
		}
		if first != nil || !page.Through.After(after) {
			return first, nil
		}
		after = page.Through
	}
	return &time.Time{}, nil
}
