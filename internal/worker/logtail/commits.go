package logtail

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

const (
	// MaxFetched is the most positions that [Tail.ReadCommits] returns.
	MaxFetched = 32
	// maxSkips is the most reads in a row that do not try ReadCommits, because it has failed.
	maxSkips = 63
)

// commitFetches is the state of the calls of [Tail.ReadCommits].
type commitFetches struct {
	running chan struct{} // closed when the latest call ends; nil without one
	// After each failure in a row, about twice as many reads skip the call.
	skips, nextSkips int
}

func (f *commitFetches) forget(call chan struct{}) {
	if f.running == call {
		f.running = nil
	}
}

// fetchCommits reads the few commits that were announced after a position, and remembers them like a commit of this
// process. One query thus serves the relay and all consumers. It reports whether b has a commit that follows the
// position. The caller holds t.mu, which is released meanwhile.
func (t *Tail) fetchCommits(ctx context.Context, b *buffer, after int64) bool {
	if t.ReadCommits == nil || after > t.Head() || !t.anyAfter(after) || t.end-after > MaxFetched {
		return false
	}
	f := &t.commits
	if running := f.running; running != nil {
		t.mu.Unlock()
		backoff.SleepOrWake(ctx, fetchTimeout, running)
		t.mu.Lock()
		f.forget(running) // its connection may hang
		if b.own.after(after) != nil {
			return b == t.buffer
		}
	}
	if f.skips > 0 {
		f.skips--
		return false
	}
	done := make(chan struct{})
	defer close(done)
	f.running = done
	t.mu.Unlock()
	c, ok := t.ReadCommits(ctx, after)
	t.mu.Lock()
	f.forget(done)
	if !ok {
		f.skips = f.nextSkips
		f.nextSkips = min(2*f.nextSkips+1, maxSkips)
		return false
	}
	f.nextSkips = 0
	b.own.add(c)
	return b == t.buffer
}
