package logtail

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

const (
	// IdleTick is how often a follower advances while the log grows by events that it does not select.
	IdleTick  = 20 * time.Millisecond
	scoutTick = time.Millisecond
	// throttleAfter is the number of skipped pages in quick succession after which a follower is throttled.
	throttleAfter = 8
)

// follower is the read state of one consumer during one lease term.
type follower struct {
	tail      atomic.Pointer[Tail] // the first Tail that it read from; its reads from other Tails are not buffered
	selection *eventstore.Filter   // the types and categories of its filter
	topic     string               // set if it reads the outbox
	fetches   int                  // buffer.fetches at its last read
	skips     int                  // consecutive pages without a selected event
	lastSkip  time.Time
}

type followerKey struct{}

// Follow returns a context that marks the reads of one consumer during one lease term. The mark is a context value
// because it must pass through user-defined sources that wrap a log.
//
// A follower only gets events fetched after its first read. A failover or a new epoch ends all leases, so buffered
// events of a lost history can never be committed.
func Follow(ctx context.Context) context.Context {
	return context.WithValue(ctx, followerKey{}, new(follower))
}

func (t *Tail) followerOf(ctx context.Context) *follower {
	if r, ok := ctx.Value(followerKey{}).(*follower); ok && (r.tail.Load() == t || r.tail.CompareAndSwap(nil, t)) {
		return r
	}
	return nil
}

// setFilter stores f and topic, and reports whether they differ from the previous ones.
func (r *follower) setFilter(f eventstore.Filter, topic string) bool {
	if s := r.selection; s != nil && r.topic == topic && slices.Equal(s.Types, f.Types) && slices.Equal(s.Categories, f.Categories) {
		return false
	}
	r.topic = topic
	r.selection = &eventstore.Filter{Types: slices.Clone(f.Types), Categories: slices.Clone(f.Categories)}
	return true
}

func (r *follower) matches(e eventstore.RecordedEvent) bool {
	f := r.selection
	return (len(f.Categories) == 0 || slices.Contains(f.Categories, e.Stream.Category)) && upcast.Selects(f.Types, e.Type, e.Metadata.Headers)
}

// hasNews reports whether b has something for the follower after a position.
func (r *follower) hasNews(b *buffer, after int64) bool {
	if r.topic != "" {
		return b.rows.mayHave(r.topic, after)
	}
	return slices.ContainsFunc(b.after(after), r.matches)
}

// countSkips records a page with n events or messages.
func (r *follower) countSkips(n int, advanced bool) {
	if n > 0 || time.Since(r.lastSkip) > 3*IdleTick {
		r.skips = 0
	}
	if n == 0 && advanced {
		r.skips, r.lastSkip = r.skips+1, time.Now()
	}
}

// Throttle keeps a follower that skips a steady stream of events from waking for each of them. It sleeps until the next
// [IdleTick], or until a fetch finds an event or a message that the follower selects. One throttled follower, the scout,
// sleeps for only a millisecond, so that fetching continues when all followers are throttled.
func (t *Tail) Throttle(ctx context.Context, after int64) {
	r := t.followerOf(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	if r == nil || r.skips < throttleAfter || r.hasNews(t.buffer, after) {
		return
	}
	until := backoff.NextTick(r.lastSkip, IdleTick)
	if t.scout.TryLock() {
		defer t.scout.Unlock()
		until = backoff.NextTick(r.lastSkip, scoutTick)
	}
	if t.throttled == nil {
		t.throttled = map[*follower]chan struct{}{}
	}
	wake := make(chan struct{})
	t.throttled[r] = wake
	t.mu.Unlock()
	backoff.SleepOrWake(ctx, time.Until(until), wake)
	t.mu.Lock()
	delete(t.throttled, r)
}
