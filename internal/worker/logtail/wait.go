package logtail

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

const (
	// scoutTick is the time between the fetches for commits of unknown content.
	scoutTick = time.Millisecond
	// stride is the most positions that a follower sleeps through. It keeps followers within the buffer, and batches small.
	stride = 1024
)

func crossesStride(from, to int64) bool { return to/stride > from/stride }

// sleeper is one call of [Tail.Wait].
type sleeper struct {
	*follower
	after int64
	wake  chan struct{}
	until time.Time
	// collects is set while it sleeps through events that it selects.
	collects bool
	// searches is set while only its turn as the scout ends its sleep.
	searches bool
}

// Wait keeps a follower from waking for each commit. Unless somebody waits for its progress, it sleeps until its next
// tick in two cases:
//
//   - It collects a batch; see [demand.Pace.Collect].
//   - It is idle: nothing that it selects has been announced or fetched. While hints are incomplete, one idle follower,
//     the scout, keeps fetching for the others.
//
// If there is nothing to read by then, Wait calls next, which waits for any commit or for a poll. That poll need not
// come sooner than quiet after the last commit. Wait calls next at once for a reader that is no follower.
func (t *Tail) Wait(ctx context.Context, after int64, next func(quiet time.Duration) error) error {
	r := t.anyFollowerOf(ctx)
	if r == nil {
		return next(0)
	}
	s := &sleeper{follower: r, after: after, wake: make(chan struct{}, 1)}
	t.mu.Lock()
	defer t.mu.Unlock()
	defer t.endWait(ctx, s)
	// This takes precedence over the end of ctx, so that a checkpoint that is due at the same tick is up to date.
	if t.sleep(ctx, s) && !s.searches && t.anyAfter(after) {
		return nil
	}
	var quiet time.Duration
	if t.trustsHints() {
		quiet = r.pace.Tick()
	}
	t.mu.Unlock()
	defer t.mu.Lock()
	return next(quiet)
}

// sleep reports whether s has slept until it was due. It releases t.mu meanwhile.
func (t *Tail) sleep(ctx context.Context, s *sleeper) bool {
	if t.sleepers == nil {
		t.sleepers = map[*sleeper]struct{}{}
	}
	t.sleepers[s] = struct{}{}
	defer delete(t.sleepers, s)
	for slept := false; ; slept = true {
		changed := s.pace.Changed()
		s.until = t.due(s)
		if !time.Now().Before(s.until) {
			return slept
		}
		if ctx.Err() != nil {
			return false
		}
		s.pace.NoteRest(s.until)
		timer := time.NewTimer(time.Until(s.until))
		t.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-changed.Done():
		case <-s.wake:
		case <-timer.C:
		}
		timer.Stop()
		t.mu.Lock()
	}
}

// due returns when s must read again. It may make s the scout.
func (t *Tail) due(s *sleeper) (at time.Time) {
	s.collects = false
	s.searches = false
	if s.advancedAt.IsZero() || s.after < s.sawEnd || crossesStride(s.after, t.end) || s.pace.Wanted() {
		return at
	}
	if s.relays {
		return t.relayDue(s)
	}
	if until := s.pace.CollectsUntil(); time.Now().Before(until) {
		s.collects = true
		return until
	}
	if s.hasNews(t.buffer, s.after) || t.hasUnread(s.follower) {
		return at
	}
	at = backoff.NextTick(s.advancedAt, s.pace.Tick())
	if search, needed := t.searchDue(); needed && (t.scout == nil || t.scout == s) {
		t.scout = s
		s.searches = time.Now().Before(at)
		return backoff.Earliest(at, search)
	}
	return at
}

// searchDue returns when the scout must fetch, and reports whether one is needed.
func (t *Tail) searchDue() (_ time.Time, needed bool) {
	b := t.buffer
	spaced := backoff.NextTick(b.fetchedAt, demand.QuickTick)
	switch {
	case t.unknownAfter(b.through):
		return backoff.NextTick(b.fetchedAt, scoutTick), true
	case b.through < t.gapEnd && t.gapDue.After(spaced):
		return t.gapDue, true
	}
	return spaced, b.through < t.gapEnd || !t.trustsHints()
}

// hasUnread reports whether something that r selects was announced but not fetched yet.
func (t *Tail) hasUnread(r *follower) bool {
	for kind := range t.unread {
		if r.wants(kind) {
			return true
		}
	}
	return false
}

// endWait ends the turn of a scout. If it goes on to read, [Tail.cover] finds the next one.
func (t *Tail) endWait(ctx context.Context, s *sleeper) {
	if t.scout != s {
		return
	}
	t.scout = nil
	if ctx.Err() != nil {
		t.wakeSearchers()
	}
}

// wakeSearchers wakes the relays that must read sooner, and the scout. It appoints one if necessary.
func (t *Tail) wakeSearchers() {
	if t.buffer == nil {
		return
	}
	search, needed := t.searchDue()
	needed = needed && t.buffer.fetching == nil
	for s := range t.sleepers {
		switch {
		case s.relays && t.relayDue(s).Before(s.until):
			backoff.Wake(s.wake)
		case needed && t.scout == nil && s.idle():
			t.scout = s
		}
	}
	if needed && t.scout != nil && search.Before(t.scout.until) {
		backoff.Wake(t.scout.wake)
	}
}

// wakeIdle wakes the idle followers that choose selects.
func (t *Tail) wakeIdle(choose func(*follower) bool) {
	for s := range t.sleepers {
		if s.idle() && len(s.wake) == 0 && choose(s.follower) {
			backoff.Wake(s.wake)
		}
	}
}

func (t *Tail) wakeAll() {
	for s := range t.sleepers {
		backoff.Wake(s.wake)
	}
}

func (s *sleeper) idle() bool { return !s.relays && !s.collects && s.selection != nil }
