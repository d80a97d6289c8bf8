package logtail

import (
	"maps"
	"time"

	"github.com/daybook-go/daybook/internal/worker/demand"
)

const (
	// maxUnread limits the size of news.unread.
	maxUnread = 256
	// A commit whose hint is more than hintDelay late comes from a writer that sends none. Followers then distrust hints
	// for distrustFor.
	hintDelay   = 250 * time.Millisecond
	distrustFor = 5 * time.Second
)

// news holds what a Tail knows about commits that it may not have read.
type news struct {
	heard Reading // counts the hints so far
	end   int64   // the highest position that was announced or seen

	unread   map[Kind]int64       // the last position of each kind beyond the buffer
	messages [partitionBits]int64 // the last position of an outbox message, for each bit of Partitions

	// The first `located` commits of unknown content end at or before unknownEnd. Later ones can be anywhere.
	located    int
	unknownEnd int64

	// Some positions up to gapEnd have had no hint. Usually it is on its way, so nobody looks before gapDue.
	gapEnd int64
	gapDue time.Time

	surprisedAt   time.Time // when a query found a commit, if no hint has come since
	distrustUntil time.Time
}

// Reading identifies the hints that precede a query for the head.
type Reading struct{ hints, unknown int }

// Announce records commits of any process, and wakes the followers that may select something in them.
func (t *Tail) Announce(h Hint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.announce(h)
}

func (t *Tail) announce(h Hint) {
	t.heard.hints++
	if !t.surprisedAt.IsZero() && time.Since(t.surprisedAt) > hintDelay {
		t.distrustUntil = time.Now().Add(distrustFor)
	}
	t.surprisedAt = time.Time{}
	if h.Last-h.Count > t.end {
		t.noteGap(h.Last)
	}
	t.raiseEnd(h.Last)
	for i := range t.messages {
		if h.Messages&(1<<i) != 0 {
			t.messages[i] = max(t.messages[i], h.Last)
		}
	}
	if !t.noteUnread(h) || h.Unknown {
		t.heard.unknown++
	}
	t.wakeSearchers()
}

// noteUnread reports false if there is no room for a kind.
func (t *Tail) noteUnread(h Hint) bool {
	if t.buffer == nil || h.Last <= t.buffer.through {
		return true
	}
	if t.unread == nil {
		t.unread = map[Kind]int64{}
	}
	for _, kind := range h.Kinds {
		previous, known := t.unread[kind]
		if !known && len(t.unread) == maxUnread {
			return false
		}
		t.unread[kind] = max(previous, h.Last)
		if !known {
			t.wakeIdle(func(r *follower) bool { return r.wants(kind) })
		}
	}
	return true
}

func (t *Tail) noteGap(end int64) {
	if t.buffer == nil || t.gapEnd <= t.buffer.through {
		t.gapDue = time.Now().Add(demand.QuickTick)
	}
	t.gapEnd = max(t.gapEnd, end)
}

func (t *Tail) raiseEnd(end int64) {
	if crossesStride(t.end, end) {
		t.wakeAll()
	}
	t.end = max(t.end, end)
}

// Expect records that a waiter knows of a commit at a position. It reports whether that is news, as after a lost
// notification.
func (t *Tail) Expect(position int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if position <= t.end {
		return false
	}
	t.heard.unknown++
	t.wakeSearchers()
	return true
}

// Known returns the highest position that was announced or seen.
func (t *Tail) Known() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.end
}

// BeginReading is called before a query for the head.
func (t *Tail) BeginReading() Reading {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heard
}

// EndReading records the highest committed position that such a query has found.
func (t *Tail) EndReading(r Reading, highest int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case r.unknown > t.located:
		t.located = r.unknown
		t.unknownEnd = max(t.unknownEnd, highest)
	case highest > t.end && t.buffer != nil:
		t.noteGap(highest)
		if t.heard == r {
			t.surprisedAt = time.Now()
		}
	}
	if t.heard == r {
		t.forgetBeyond(highest)
	}
	if highest > t.end { // an earlier query that is still running must not take this back
		t.heard.hints++
	}
	t.raiseEnd(highest)
	t.wakeSearchers()
}

// forgetBeyond drops the hints of commits that do not exist, because a failover has lost them or the hint was wrong.
func (n *news) forgetBeyond(end int64) {
	if n.end <= end {
		return
	}
	n.end = end
	n.unknownEnd = min(n.unknownEnd, end)
	n.gapEnd = min(n.gapEnd, end)
	for kind, last := range n.unread {
		n.unread[kind] = min(last, end)
	}
	for i, last := range n.messages {
		n.messages[i] = min(last, end)
	}
}

// forgetThrough drops the kinds that the buffer has reached.
func (n *news) forgetThrough(through int64) {
	maps.DeleteFunc(n.unread, func(_ Kind, last int64) bool { return last <= through })
}

// unknownAfter reports whether a commit of unknown content may follow a position.
func (n *news) unknownAfter(position int64) bool {
	return n.heard.unknown > n.located || position < n.unknownEnd
}

// anyAfter reports whether any commit may follow a position.
func (n *news) anyAfter(position int64) bool { return position < n.end || n.unknownAfter(position) }

// messagesAfter reports whether a message in one of the partitions was announced after a position.
func (n *news) messagesAfter(position int64, in Partitions) bool {
	for i, last := range n.messages {
		if last > position && in&(1<<i) != 0 {
			return true
		}
	}
	return false
}

// trustsHints reports whether all recent commits have been announced.
func (t *Tail) trustsHints() bool {
	return t.Demands.Listening() && t.surprisedAt.IsZero() && !time.Now().Before(t.distrustUntil)
}
