package logtail

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// follower is the read state of one consumer during one lease term.
type follower struct {
	tail      atomic.Pointer[Tail] // the first Tail that it read from; its reads from other Tails are not buffered
	selection *eventstore.Filter   // the types and categories of its filter
	topic     string               // set if it reads the outbox
	fetches   int                  // buffer.fetches at its last read

	relays    bool // it comes from FollowOutbox
	publishes Partitions

	pace       *demand.Pace
	advancedAt time.Time // when a page last moved its position; zero if it must not sleep
	sawEnd     int64     // the end of the log at its last read; it has a backlog until it gets there
}

type followerKey struct{}

// Follow returns a context that marks the reads of one consumer during one lease term. The mark is a context value
// because it must pass through user-defined sources that wrap a log.
//
// A follower only gets events fetched after its first read. A failover or a new epoch ends all leases, so buffered
// events of a lost history can never be committed.
func Follow(ctx context.Context) context.Context { return FollowAt(ctx, demand.NewPace("")) }

// FollowAt is [Follow] with a given pace, which joins the board of the store at the first read.
func FollowAt(ctx context.Context, pace *demand.Pace) context.Context {
	return context.WithValue(ctx, followerKey{}, &follower{pace: pace})
}

// Follows reports whether ctx derives from [Follow], as it does when a consumer reads its source.
func Follows(ctx context.Context) bool {
	r, ok := ctx.Value(followerKey{}).(*follower)
	return ok && !r.relays
}

// followerOf returns the consumer that reads with ctx, or nil.
func (t *Tail) followerOf(ctx context.Context) *follower {
	if r := t.anyFollowerOf(ctx); r != nil && !r.relays {
		return r
	}
	return nil
}

// anyFollowerOf also returns a relay.
func (t *Tail) anyFollowerOf(ctx context.Context) *follower {
	r, ok := ctx.Value(followerKey{}).(*follower)
	if ok && r.tail.CompareAndSwap(nil, t) {
		r.pace.Join(&t.Demands)
	}
	if ok && r.tail.Load() == t {
		return r
	}
	return nil
}

// notePage records a page after which the follower may sleep.
func (r *follower) notePage(after int64, through eventstore.Position) {
	if through.Ordinal() > after {
		r.advancedAt = time.Now()
	}
}

// stayAwake records a read that the buffer has not served. No fetch would wake the follower.
func (r *follower) stayAwake() { r.advancedAt = time.Time{} }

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
	return selects(r.selection, e.Stream.Category, e.Type, e.Metadata.Headers)
}

func (r *follower) wants(kind Kind) bool {
	if kind.Topic != "" {
		return kind.Topic == r.topic
	}
	return selects(r.selection, kind.Category, kind.Type, nil)
}

func selects(f *eventstore.Filter, category, name string, headers map[string]string) bool {
	return (len(f.Categories) == 0 || slices.Contains(f.Categories, category)) && upcast.Selects(f.Types, name, headers)
}

// hasNews reports whether b may have something for the follower after a position.
func (r *follower) hasNews(b *buffer, after int64) bool {
	if r.topic != "" {
		return b.rows.mayHave(r.topic, after)
	}
	return after < b.from || slices.ContainsFunc(b.after(after), r.matches)
}
