package logtail

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// follower is the read state of one consumer during one lease term.
type follower struct {
	tail      atomic.Pointer[Tail] // the first Tail that it read from; its reads from other Tails are not buffered
	selection *eventstore.Filter   // the types and categories of its filter
	topic     string               // set if it reads the outbox
	fetches   int                  // buffer.fetches at its last read

	pace         *Pace
	skips        int // consecutive pages without a selected event
	lastSkip     time.Time
	commits      int       // Tail.commits at its last read
	collectUntil time.Time // the end of its pause for a larger batch
}

type followerKey struct{}

// Follow returns a context that marks the reads of one consumer during one lease term. The mark is a context value
// because it must pass through user-defined sources that wrap a log.
//
// A follower only gets events fetched after its first read. A failover or a new epoch ends all leases, so buffered
// events of a lost history can never be committed.
func Follow(ctx context.Context) context.Context { return FollowAt(ctx, NewPace(false)) }

// FollowAt is [Follow] with a given pace.
func FollowAt(ctx context.Context, pace *Pace) context.Context {
	return context.WithValue(ctx, followerKey{}, &follower{pace: pace})
}

// Follows reports whether ctx derives from [Follow], as it does when a consumer reads its source.
func Follows(ctx context.Context) bool { return ctx.Value(followerKey{}) != nil }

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
	return r.selects(eventKind{e.Stream.Category, e.Type}, e.Metadata.Headers)
}

func (r *follower) selects(kind eventKind, headers map[string]string) bool {
	f := r.selection
	return (len(f.Categories) == 0 || slices.Contains(f.Categories, kind.category)) && upcast.Selects(f.Types, kind.name, headers)
}

// hasNews reports whether b has something for the follower after a position.
func (r *follower) hasNews(b *buffer, after int64) bool {
	if r.topic != "" {
		return b.rows.mayHave(r.topic, after)
	}
	return slices.ContainsFunc(b.after(after), r.matches)
}
