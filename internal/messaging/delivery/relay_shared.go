package delivery

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// sharedReader lets the caught-up segments of one relay share their reads of the outbox. Segments at the same position
// wait together and receive the same page, so an append costs one query instead of one per segment. A segment with a
// backlog reads its own partitions instead.
type sharedReader struct {
	rows  Rows
	limit int
	ctx   context.Context // of Run
	stop  context.CancelFunc
	busy  sync.WaitGroup
	pace  *demand.Pace // of the reads; each lease term has its own for the checkpoint

	topicsMu sync.Mutex // held during the query
	topics   topicsReading

	mu        sync.Mutex
	segments  map[int]logtail.Partitions // those that are publishing, by number
	following context.Context            // ctx, for a follower of their partitions
	waits     map[eventstore.Position]*sharedWait
	reads     map[eventstore.Position]*sharedRead
}

// sharedWait is one call of Rows.Wait.
type sharedWait struct {
	users int
	stop  context.CancelFunc
	done  chan struct{}
	err   error
}

// sharedRead is a page of all partitions. It is cached until every segment has received it or another read finishes.
type sharedRead struct {
	users    int
	finished bool
	done     chan struct{}
	pageResult
}

func newSharedReader(ctx context.Context, rows Rows, limit int) *sharedReader {
	t := &sharedReader{rows: rows, limit: limit, waits: map[eventstore.Position]*sharedWait{}, reads: map[eventstore.Position]*sharedRead{}}
	t.segments = map[int]logtail.Partitions{}
	t.pace = demand.NewPace(relayName)
	t.ctx, t.stop = context.WithCancel(ctx)
	return t
}

// close cancels the running calls of Rows.ReadPage and Rows.Wait, and blocks until they return.
func (t *sharedReader) close() {
	t.stop()
	t.busy.Wait()
	t.pace.Leave()
}

// enter and leave track the segments that are publishing.
func (t *sharedReader) enter(segment, first, last int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.segments[segment] = logtail.PartitionRange(first, last, t.rows.Partitions())
	t.follow()
	clear(t.waits)
	clear(t.reads) // a failover since the last lease term may have invalidated the cached pages
}

func (t *sharedReader) leave(segment int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.segments, segment)
	t.follow()
	for after, r := range t.reads {
		t.evict(after, r)
	}
}

// follow lets the store wake the relay only for its present partitions. The caller must hold t.mu.
func (t *sharedReader) follow() {
	var all logtail.Partitions
	for _, partitions := range t.segments {
		all |= partitions
	}
	t.following = logtail.FollowOutbox(t.ctx, t.pace, all)
}

// wait calls Rows.Wait, sharing one call among the segments that wait at the same position.
func (t *sharedReader) wait(ctx context.Context, after eventstore.Position) error {
	t.mu.Lock()
	w := t.waits[after]
	if w == nil {
		w = &sharedWait{done: make(chan struct{})}
		var waiting context.Context
		waiting, w.stop = context.WithCancel(t.following)
		t.waits[after] = w
		t.pace.SetStored(slices.MinFunc(slices.Collect(maps.Keys(t.waits)), eventstore.Position.Compare).Ordinal())
		t.busy.Go(func() {
			defer w.stop()
			err := t.rows.Wait(waiting, after)
			t.mu.Lock()
			defer t.mu.Unlock()
			w.err = err
			if t.waits[after] == w {
				delete(t.waits, after)
			}
			close(w.done)
		})
	}
	w.users++
	t.mu.Unlock()
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if w.users--; w.users == 0 {
		w.stop()
		if t.waits[after] == w { // a later caller must not join a canceled wait
			delete(t.waits, after)
		}
	}
	return ctx.Err()
}

// read returns the page of all partitions after a position.
func (t *sharedReader) read(ctx context.Context, after eventstore.Position) pageResult {
	t.mu.Lock()
	r := t.reads[after]
	if r == nil {
		r = &sharedRead{done: make(chan struct{})}
		t.reads[after] = r
		following := t.following
		t.busy.Go(func() {
			page := readPage(following, t.rows, protocol.OutboxQuery{Partition: protocol.AllPartitions, After: after, Limit: t.limit})
			t.mu.Lock()
			defer t.mu.Unlock()
			r.pageResult, r.finished = page, true
			for at, other := range t.reads {
				if other != r && other.finished {
					delete(t.reads, at)
				}
			}
			t.evict(after, r)
			close(r.done)
		})
	}
	r.users++
	t.mu.Unlock()
	select {
	case <-r.done:
	case <-ctx.Done():
		return pageResult{err: ctx.Err()}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.evict(after, r)
	return r.pageResult
}

// evict removes a page that every segment has received. It also removes a failed or empty read, so that the next read
// sees new messages. The caller must hold t.mu.
func (t *sharedReader) evict(after eventstore.Position, r *sharedRead) {
	if r.finished && t.reads[after] == r && (r.users >= len(t.segments) || r.err != nil || !r.page.Through.After(after)) {
		delete(t.reads, after)
	}
}
