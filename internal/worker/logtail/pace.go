package logtail

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

const (
	// IdleTick is how often a throttled follower advances.
	IdleTick  = 20 * time.Millisecond
	scoutTick = time.Millisecond
	// throttleAfter is the number of skipped pages in quick succession after which a follower is throttled.
	throttleAfter = 8
	// maxUnread limits the size of announcements.unread.
	maxUnread = 256
)

// Pace controls how long [Tail.Throttle] delays one follower. It affects latency only, never the events that the
// follower gets.
type Pace struct {
	batches    bool
	hurried    chan struct{}
	hurryUntil atomic.Pointer[time.Time]
}

// NewPace returns the Pace of one follower. If batches is set, the follower may also be delayed for events that it
// selects, so that it applies them in fewer transactions.
func NewPace(batches bool) *Pace { return &Pace{batches: batches, hurried: make(chan struct{}, 1)} }

// Hurry wakes the follower for a caller that waits for its progress. The follower is not throttled for the next
// [IdleTick] either, because an open append may still hold back the safe head.
func (p *Pace) Hurry() {
	p.hurryUntil.Store(new(time.Now().Add(IdleTick)))
	backoff.Wake(p.hurried)
}

// inHurry reports whether Hurry was called in the last IdleTick. Only a later call sends on p.hurried.
func (p *Pace) inHurry() bool {
	select {
	case <-p.hurried:
	default:
	}
	until := p.hurryUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// announcements holds the facts about recent commits that a Tail knows without a query.
type announcements struct {
	commits int                 // the number of commits in this process
	unread  map[eventKind]int64 // the last position of each kind of event beyond the buffer
	// scoutUntil is an IdleTick after the last commit of unknown content, and remoteUntil after the last one of another
	// process.
	scoutUntil, remoteUntil time.Time
}

type eventKind struct{ category, name string }

// FollowsAny reports whether a follower has read the topic of one of the routes.
func (t *Tail) FollowsAny(routes []eventstore.Route) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.buffer != nil && slices.ContainsFunc(routes, func(r eventstore.Route) bool { return slices.Contains(t.buffer.rows.topics, r.Topic) })
}

// AnnounceEvents records a commit of this process that ends at position last and has no outbox messages for a follower.
// It wakes the idle followers that select one of its events.
func (t *Tail) AnnounceEvents(last int64, writes []eventstore.Write) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.commits++; t.buffer == nil || last <= t.buffer.through {
		return
	}
	if t.unread == nil {
		t.unread = map[eventKind]int64{}
	}
	for _, w := range writes {
		for i := range w.Events {
			kind := eventKind{w.Stream.Category, w.Events[i].Type}
			previous, known := t.unread[kind]
			if !known && len(t.unread) == maxUnread {
				t.startScout()
				continue
			}
			if t.unread[kind] = max(previous, last); !known {
				t.wake(func(r *follower) bool { return r.idle() && r.selects(kind, nil) })
			}
		}
	}
}

// AnnounceCommit records a commit of this process whose content is unknown.
func (t *Tail) AnnounceCommit() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.commits++
	t.startScout()
}

// AnnounceRemote records a commit of another process. That process may wait for a token, and cannot call [Pace.Hurry],
// so no follower collects batches for the next [IdleTick].
func (t *Tail) AnnounceRemote() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remoteUntil = time.Now().Add(IdleTick)
	t.wake(func(r *follower) bool { return !r.idle() })
	t.startScout()
}

// startScout makes one idle follower look for the content of a commit.
func (t *Tail) startScout() {
	now := time.Now()
	scouting := now.Before(t.scoutUntil)
	t.scoutUntil = now.Add(IdleTick)
	t.wake(func(r *follower) bool {
		chosen := !scouting && r.idle()
		scouting = scouting || chosen
		return chosen
	})
}

// wakeAfterFetch wakes the idle followers for which a fetch has found something after a position.
func (t *Tail) wakeAfterFetch(b *buffer, after int64) {
	if b == t.buffer {
		maps.DeleteFunc(t.unread, func(_ eventKind, last int64) bool { return last <= b.through })
	}
	t.wake(func(r *follower) bool { return r.idle() && r.hasNews(b, after) })
}

// wake ends the sleep of the throttled followers that choose selects.
func (t *Tail) wake(choose func(*follower) bool) {
	for r, wake := range t.throttled {
		if choose(r) {
			close(wake)
			delete(t.throttled, r)
		}
	}
}

// Throttle keeps a follower from waking for each commit of a steady stream. Two kinds of followers sleep until the next
// [IdleTick], unless they are hurried:
//
//   - An idle follower, which has skipped several pages in a row. It wakes when an event or a message that it selects is
//     announced or fetched. After a commit of unknown content one idle follower, the scout, sleeps for only a
//     millisecond, so that fetching continues when all followers are throttled.
//   - A follower that collects batches, has no backlog, and has found that commits arrive faster than it reads.
func (t *Tail) Throttle(ctx context.Context, after int64) {
	r := t.followerOf(ctx)
	if r == nil || r.pace.inHurry() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	var until time.Time
	switch {
	case r.idle() && !r.hasNews(t.buffer, after) && !t.hasUnread(r):
		until = backoff.NextTick(r.lastSkip, IdleTick)
		if now.Before(t.scoutUntil) && t.scout.TryLock() {
			defer t.scout.Unlock()
			until = backoff.NextTick(r.lastSkip, scoutTick)
		}
	case !r.idle() && now.Before(r.collectUntil) && !now.Before(t.remoteUntil) && t.buffer.through >= t.Head():
		until = r.collectUntil
	default:
		return
	}
	if t.throttled == nil {
		t.throttled = map[*follower]chan struct{}{}
	}
	wake, timer := make(chan struct{}), time.NewTimer(until.Sub(now))
	defer timer.Stop()
	t.throttled[r] = wake
	t.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-wake:
	case <-r.pace.hurried:
	case <-timer.C:
	}
	t.mu.Lock()
	delete(t.throttled, r)
}

// hasUnread reports whether an event that r selects was announced but not fetched yet.
func (t *Tail) hasUnread(r *follower) bool {
	for kind := range t.unread {
		if r.selects(kind, nil) {
			return true
		}
	}
	return false
}

func (r *follower) idle() bool { return r.skips >= throttleAfter }

// countSkips records a page with n events or messages.
func (r *follower) countSkips(n int, advanced bool) {
	if n > 0 || time.Since(r.lastSkip) > 3*IdleTick {
		r.skips = 0
	}
	if n == 0 && advanced {
		r.skips, r.lastSkip = r.skips+1, time.Now()
	}
}

// countCommits records the number of announced commits at a read. A single commit since the previous read starts no
// pause, so a client that waits for each of its writes is never delayed, wherever it waits.
func (r *follower) countCommits(commits int) {
	if r.pace.batches && r.commits > 0 && commits-r.commits > 1 {
		r.collectUntil = backoff.NextTick(time.Now(), IdleTick)
	}
	r.commits = commits
}
