// Package logtail reads the newest events and outbox messages of a store once for all consumers of a process.
//
// Consumers opt in with [Follow]. Each gets its own copy of the events that it selects. The buffer is bounded and does
// not wait for slow consumers: one that falls behind it reads from the database until it has caught up.
package logtail

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

const (
	// The buffer holds at most maxEvents and maxBytes, or one fetch if that is larger.
	maxEvents   = 8192
	maxBytes    = 2 * pagesize.Bytes
	fetchEvents = maxEvents / 4
	// fetchTimeout is how long a follower waits for another follower's fetch, whose connection may hang.
	fetchTimeout = time.Second
)

// Tail buffers the end of one log. It is safe for concurrent use.
type Tail struct {
	// Read reads a page from the database.
	Read func(ctx context.Context, after int64, f eventstore.Filter, limit int) (protocol.Page, error)
	// ReadWithRows is Read that also reads outbox rows. It is called once a follower has called [Tail.ReadTopic].
	ReadWithRows func(ctx context.Context, after int64, f eventstore.Filter, limit int, q RowQuery) (protocol.Page, Rows, error)
	// ReadCommits returns all rows after a final position, and raises the safe head over them. It reports false unless they
	// have consecutive positions, and at most [MaxFetched]. It may be nil.
	ReadCommits func(ctx context.Context, after int64) (Commit, bool)
	// Head returns the latest known safe head without a query.
	Head func() int64
	// Final raises the safe head over a [Commit]. It must not call the Tail.
	Final func(after, last int64)
	// Demands is the board that followers join.
	Demands demand.Board

	mu       sync.Mutex // also guards buffers, followers and sleepers
	buffer   *buffer    // nil before the first follower
	sleepers map[*sleeper]struct{}
	scout    *sleeper // see Wait
	commits  commitFetches
	news
}

// buffer holds all events in (from, through] that filter selects.
type buffer struct {
	filter        eventstore.Filter // the union of the followers' filters
	from, through int64
	events        []eventstore.RecordedEvent
	bytes         int
	rows          rowBuffer
	own           ownCommits
	fetches       int
	fetchedAt     time.Time     // when the last fetch began
	cut           bool          // that fetch ended before the head
	fetching      chan struct{} // closed when the running fetch ends; nil without one
}

// Reset discards the buffered events and the result of a running fetch.
func (t *Tail) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.buffer != nil {
		t.reset(t.buffer.filter)
	}
}

// reset starts an empty buffer at the head, which also covers f and topics.
func (t *Tail) reset(f eventstore.Filter, topics ...string) {
	old, head := f, t.Head()
	if t.buffer != nil {
		old, topics = t.buffer.filter, slices.Concat(t.buffer.rows.topics, topics)
	}
	f = eventstore.Filter{Types: union(old.Types, f.Types), Categories: union(old.Categories, f.Categories), PageBytes: pagesize.Bytes}
	topics = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(topics))), func(topic string) bool { return topic == "" })
	t.buffer = &buffer{filter: f, from: head, through: head, rows: rowBuffer{topics: topics, from: head}}
	t.buffer.fetchedAt = time.Now().Add(-demand.MaxRest)
	t.forgetThrough(head)
	t.wakeAll()
}

// union joins two lists of a filter, where an empty list selects everything.
func union(a, b []string) []string {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// ReadPage is Read, served from the buffer if ctx comes from [Follow] and the position is near the head.
func (t *Tail) ReadPage(ctx context.Context, after int64, f eventstore.Filter, limit int) (protocol.Page, error) {
	if r := t.followerOf(ctx); r != nil && limit > 0 {
		if page, ok, err := t.readShared(ctx, r, after, f, limit); ok || err != nil {
			for i := range page.Events {
				unshare(&page.Events[i])
			}
			return page, err
		}
	}
	return t.Read(ctx, after, f, limit)
}

// EndsAt reports whether the log has nothing after a position. It lets a follower whose reads are not buffered, such as
// a reader of one partition of the outbox, share the poll of the head.
func (t *Tail) EndsAt(ctx context.Context, position int64) bool {
	r := t.followerOf(ctx)
	if r == nil {
		return false
	}
	_, ok, _ := t.readShared(ctx, r, position, noEvents, 1)
	t.mu.Lock()
	r.stayAwake()
	t.mu.Unlock()
	return ok && t.Head() == position
}

// noEvents selects nothing, because no event has an empty type.
var noEvents = eventstore.Filter{Types: []string{""}}

// unshare gives e its own copy of the memory that it shares with the buffer.
func unshare(e *eventstore.RecordedEvent) {
	e.Data, e.Metadata.Headers = bytes.Clone(e.Data), maps.Clone(e.Metadata.Headers)
}

// cover returns the buffer for a follower of f or of a topic, after a fetch if that is due. It returns nil if the buffer
// ends before the position. The caller holds t.mu.
func (t *Tail) cover(ctx context.Context, r *follower, after int64, f eventstore.Filter, topic string, limit int) (*buffer, error) {
	if r.setFilter(f, topic) || after > t.buffer.through+maxEvents {
		t.reset(f, topic)
	}
	defer t.wakeSearchers()
	b := t.buffer
	// At the end of the buffer, fetch only if no follower has fetched since this one last read.
	if after > b.through || after == b.through && (b.fetches == 0 || b.fetches == r.fetches) || t.outdatedFor(r, after) {
		if err := t.fetch(ctx, b, max(limit, fetchEvents)); err != nil {
			return nil, err
		}
	}
	if b != t.buffer || after > b.through {
		return nil, nil
	}
	r.fetches = b.fetches
	r.sawEnd = b.through
	if b.cut {
		r.sawEnd = t.Head()
	}
	return b, nil
}

// outdatedFor reports whether a follower must not take the end of the buffer for that of the log: it would sleep through
// a long tick after this page, or commit twice for a waiter. The followers of one tick share a fetch,
// and those that arrive while it runs wait for it.
func (t *Tail) outdatedFor(r *follower, after int64) bool {
	b, tick := t.buffer, r.pace.Tick()
	if tick <= demand.QuickTick || after < b.from || b.through-after >= stride {
		return false
	}
	if r.pace.Wanted() {
		return t.anyAfter(b.through)
	}
	fetchedInTick := b.fetching == nil && time.Now().Before(backoff.NextTick(b.fetchedAt, tick))
	return !fetchedInTick && (t.anyAfter(b.through) || !t.trustsHints())
}

// readShared reads a page from the buffer. It reports false if the buffer does not cover the position.
func (t *Tail) readShared(ctx context.Context, r *follower, after int64, f eventstore.Filter, limit int) (_ protocol.Page, ok bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b, err := t.cover(ctx, r, after, f, "", limit)
	if b == nil || after < b.from {
		r.stayAwake()
		return protocol.Page{}, false, err
	}
	page, size := protocol.Page{Through: eventstore.PositionAt(b.through)}, 0
	for _, e := range b.after(after) {
		if !r.matches(e) {
			continue
		}
		page.Events = append(page.Events, e)
		if size += pagesize.Of(&e); len(page.Events) == limit || f.PageBytes > 0 && size >= f.PageBytes {
			page.Through = e.Position
			break
		}
	}
	r.notePage(after, page.Through)
	return page, true, nil
}

// fetch extends b by one page, or waits for the fetch that is running. It releases t.mu meanwhile. An error discards
// the buffer, so that the other followers read for themselves and get their own errors.
func (t *Tail) fetch(ctx context.Context, b *buffer, limit int) error {
	if running := b.fetching; running != nil {
		t.mu.Unlock()
		alive := backoff.SleepOrWake(ctx, fetchTimeout, running)
		t.mu.Lock()
		if alive && b.fetching == running && b == t.buffer {
			t.reset(b.filter)
		}
		return ctx.Err()
	}
	after, takesCommits := b.through, b.atRest()
	b.fetching = make(chan struct{})
	b.fetchedAt = time.Now()
	var err error
	if takesCommits && t.fetchCommits(ctx, b, after) {
		b.cut = false
	} else {
		err = t.fetchPage(ctx, b, limit)
	}
	close(b.fetching)
	b.fetching = nil
	if err != nil {
		t.reset(b.filter)
		return err
	}
	if b == t.buffer {
		t.takeOwn(b)
		t.wakeForRows(b, after)
		b.own.trim()
	}
	return nil
}

// fetchPage adds the next page to b. It releases t.mu meanwhile.
func (t *Tail) fetchPage(ctx context.Context, b *buffer, limit int) error {
	after, head := b.through, t.Head()
	t.mu.Unlock()
	page, rows, err := t.readAfter(ctx, b, limit)
	t.mu.Lock()
	if err != nil {
		return err
	}
	b.add(page)
	if b.through > after {
		b.rows.add(rows, b.through)
	}
	b.cut = b.through < head || pagesize.Full(page.Events, limit)
	return nil
}

// wakeForRows wakes the idle followers for which the buffer has got something after a position.
func (t *Tail) wakeForRows(b *buffer, after int64) {
	if b.through > after {
		t.wakeIdle(func(r *follower) bool { return r.hasNews(b, after) })
	}
	t.forgetThrough(b.through)
}

// readAfter reads what follows b. Only the running fetch changes b, so it needs no lock.
func (t *Tail) readAfter(ctx context.Context, b *buffer, limit int) (protocol.Page, Rows, error) {
	if len(b.rows.topics) > 0 {
		return t.ReadWithRows(ctx, b.through, b.filter, limit, RowQuery{Topics: b.rows.topics, Spanning: !b.rows.joined})
	}
	page, err := t.Read(ctx, b.through, b.filter, limit)
	return page, Rows{}, err
}

// add appends a page and evicts the oldest events beyond the limits.
func (b *buffer) add(page protocol.Page) {
	b.fetches++
	b.events, b.through = append(b.events, page.Events...), page.Through.Ordinal()
	for i := range page.Events {
		b.bytes += pagesize.Of(&page.Events[i])
	}
	for len(b.events) > len(page.Events) && (len(b.events) > maxEvents || b.bytes > maxBytes) {
		b.from = b.events[0].Position.Ordinal()
		b.bytes -= pagesize.Of(&b.events[0])
		clear(b.events[:1])
		b.events = b.events[1:]
	}
}

func (b *buffer) after(position int64) []eventstore.RecordedEvent {
	return b.events[sort.Search(len(b.events), func(i int) bool { return b.events[i].Position.Ordinal() > position }):]
}
