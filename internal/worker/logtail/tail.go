// Package logtail reads the newest events of a log once for all consumers of a process.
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
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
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
	Read func(ctx context.Context, after int64, f eventstore.Filter, limit int) (eventstore.Page, error)
	// Head returns the latest known safe head without a query.
	Head func() int64

	mu        sync.Mutex // also guards buffers and followers
	buffer    *buffer    // nil before the first follower
	throttled map[*follower]chan struct{}
	scout     sync.Mutex // see Throttle
}

// buffer holds all events in (from, through] that filter selects.
type buffer struct {
	filter        eventstore.Filter // the union of the followers' filters
	from, through int64
	events        []eventstore.RecordedEvent
	bytes         int
	fetches       int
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

// reset starts an empty buffer at the head, with a filter that also covers f.
func (t *Tail) reset(f eventstore.Filter) {
	old, head := f, t.Head()
	if t.buffer != nil {
		old = t.buffer.filter
	}
	f = eventstore.Filter{Types: union(old.Types, f.Types), Categories: union(old.Categories, f.Categories), PageBytes: pagesize.Bytes}
	t.buffer = &buffer{filter: f, from: head, through: head}
}

// union joins two lists of a filter, where an empty list selects everything.
func union(a, b []string) []string {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// ReadPage is Read, served from the buffer if ctx comes from [Follow] and the position is near the head.
func (t *Tail) ReadPage(ctx context.Context, after int64, f eventstore.Filter, limit int) (eventstore.Page, error) {
	if r := t.followerOf(ctx); r != nil && limit > 0 {
		if page, ok, err := t.readShared(ctx, r, after, f, limit); ok || err != nil {
			for i := range page.Events {
				e := &page.Events[i]
				e.Data, e.Metadata.Headers = bytes.Clone(e.Data), maps.Clone(e.Metadata.Headers)
			}
			return page, err
		}
	}
	return t.Read(ctx, after, f, limit)
}

// EndsAt reports whether the log has nothing after a position. It lets a follower that reads no events, such as a
// reader of the outbox, share the poll of the head.
func (t *Tail) EndsAt(ctx context.Context, position int64) bool {
	r := t.followerOf(ctx)
	if r == nil {
		return false
	}
	_, ok, _ := t.readShared(ctx, r, position, eventstore.Filter{Types: []string{""}}, 1) // no event has this type
	t.mu.Lock()
	r.skips = 0 // never throttle this follower, because no fetch would wake it
	t.mu.Unlock()
	return ok && t.Head() == position
}

// readShared reads a page from the buffer. It reports false if the buffer does not cover the position.
func (t *Tail) readShared(ctx context.Context, r *follower, after int64, f eventstore.Filter, limit int) (_ eventstore.Page, ok bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.setFilter(f) || after > t.buffer.through+maxEvents {
		t.reset(f)
	}
	b := t.buffer
	// At the end of the buffer, fetch only if no follower has fetched since this one last read.
	if after > b.through || after == b.through && (b.fetches == 0 || b.fetches == r.fetches) {
		if err := t.fetch(ctx, b, max(limit, fetchEvents)); err != nil {
			return eventstore.Page{}, false, err
		}
	}
	if b != t.buffer || after < b.from || after > b.through {
		return eventstore.Page{}, false, nil
	}
	page, size := eventstore.Page{Through: eventstore.PositionAt(b.through)}, 0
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
	r.fetches = b.fetches
	r.countSkips(after, page)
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
	b.fetching = make(chan struct{})
	t.mu.Unlock()
	page, err := t.Read(ctx, b.through, b.filter, limit)
	t.mu.Lock()
	close(b.fetching)
	b.fetching = nil
	if err != nil {
		t.reset(b.filter)
		return err
	}
	b.add(page)
	for r, wake := range t.throttled {
		if slices.ContainsFunc(page.Events, r.matches) {
			close(wake)
			delete(t.throttled, r)
		}
	}
	return nil
}

// add appends a page and evicts the oldest events beyond the limits.
func (b *buffer) add(page eventstore.Page) {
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
