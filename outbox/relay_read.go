package outbox

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

type pageResult struct {
	page    eventstore.OutboxPage
	began   time.Time
	highest eventstore.Position // the result of Rows.Highest when the read began
	err     error
}

// nextPage returns the next page to publish. At the end of the outbox it waits for new messages, and returns an empty
// page if other work becomes due first.
//
// It fails if cleanup has removed rows that this relay has not read, which can happen after the process was frozen. The
// remaining messages would then be published with wrong predecessors.
func (l *publishLoop) nextPage(ctx context.Context) (eventstore.OutboxPage, error) {
	if len(l.remainder.Messages) > 0 {
		page := l.remainder
		l.remainder = eventstore.OutboxPage{}
		return page, nil
	}
	if l.atEnd {
		if due, err := l.wait(ctx); err != nil || due {
			return eventstore.OutboxPage{Through: l.through}, err
		}
	}
	var r pageResult
	switch {
	case l.prefetch != nil:
		select {
		case r = <-l.prefetch:
		case <-ctx.Done():
			return eventstore.OutboxPage{}, ctx.Err()
		}
		l.prefetch = nil
	case l.atEnd:
		r = l.shared.read(ctx, l.read)
	default:
		r = l.readPage(l.read)
	}
	full := pagesize.FullOutbox(r.page.Messages, l.cfg.BatchSize)
	if l.atEnd { // a shared page includes the messages of other segments
		l.heads.observe(time.Now(), r.page.Messages)
		l.pace.observe(r.began, r.page.Messages, !r.page.Through.Before(r.highest))
		r.page.Messages = l.ownMessages(r.page.Messages)
	}
	if r.err == nil && r.page.Cleaned.After(l.read) {
		r.err = fmt.Errorf("cleanup has passed this relay and reached position %s: either another relay took over, "+
			"or the rows of %q were removed by hand: in that case set segments.floor to that position", r.page.Cleaned, relayName)
	}
	if r.err != nil {
		return eventstore.OutboxPage{}, r.err
	}
	l.read = r.page.Through
	l.atEnd = !full
	if !l.atEnd {
		ahead, from := make(chan pageResult, 1), l.read
		l.prefetch = ahead
		l.readers.Go(func() { ahead <- l.readPage(from) })
	}
	return r.page, nil
}

// limitPage shortens a page so that Config.MaxParked is not exceeded even if the broker rejects every message in it.
// The rest becomes the next page. The limit must not be reached in the middle of a page, because blocked keys are
// committed only at its end. Messages with the same position stay together, even if they exceed the limit.
func (l *publishLoop) limitPage(page eventstore.OutboxPage) eventstore.OutboxPage {
	l.extraKeys = 0
	room := l.keysLeft()
	if room <= 0 || len(page.Messages) <= room {
		return page
	}
	n := room
	for n > 0 && page.Messages[n].Position == page.Messages[n-1].Position {
		n--
	}
	if n == 0 {
		for n = room; n < len(page.Messages) && page.Messages[n].Position == page.Messages[0].Position; n++ {
			l.extraKeys++
		}
	}
	if n == len(page.Messages) {
		return page
	}
	l.remainder = page
	l.remainder.Messages = page.Messages[n:]
	page.Messages, page.Through = page.Messages[:n:n], page.Messages[n-1].Position
	return page
}

// readPage reads the segment's messages after a position.
func (l *publishLoop) readPage(after eventstore.Position) pageResult {
	q := eventstore.OutboxQuery{Partition: l.first, LastPartition: l.last, After: after, Limit: l.cfg.BatchSize}
	if l.first == 0 && l.last == math.MaxInt32 { // the only segment
		q.Partition, q.LastPartition = eventstore.AllPartitions, 0
	}
	return readPage(l.ctx, l.rows, q)
}

func readPage(ctx context.Context, rows Rows, q eventstore.OutboxQuery) pageResult {
	q.PageBytes = pagesize.Bytes
	began := time.Now()
	highest := rows.Highest()
	page, err := rows.ReadPage(ctx, q)
	if err == nil && page.Through.Before(q.After) {
		page.Through = q.After
	}
	return pageResult{page, began, highest, err}
}

// ownMessages returns a copy of the messages that belong to the segment. It does not modify all, which other segments
// share.
func (l *publishLoop) ownMessages(all []eventstore.OutboxMessage) []eventstore.OutboxMessage {
	mine := func(m *eventstore.OutboxMessage) bool { return m.Partition >= l.first && m.Partition <= l.last }
	n := 0
	for i := range all {
		if mine(&all[i]) {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	own := make([]eventstore.OutboxMessage, 0, n)
	for i := range all {
		if mine(&all[i]) {
			own = append(own, all[i])
		}
	}
	return own
}

// wait blocks until a busy relay's pause has ended and there may be new messages. It reports true if a head message,
// a retry or a postponed commit becomes due first.
func (l *publishLoop) wait(ctx context.Context) (due bool, err error) {
	if l.retrying() && time.Since(l.readAt) >= readWhileRetrying {
		l.readAt = time.Now()
		return false, nil
	}
	until := l.nextDeadline()
	waiting := ctx
	if !until.IsZero() {
		var cancel context.CancelFunc
		waiting, cancel = context.WithDeadline(ctx, until)
		defer cancel()
	}
	if pause := l.pace.pause(time.Now()); pause > 0 && !backoff.Sleep(waiting, pause) {
		err = waiting.Err()
	} else {
		err = l.shared.wait(waiting, l.read)
	}
	switch {
	case err == nil:
		return false, nil
	case ctx.Err() != nil:
		return false, ctx.Err()
	case waiting.Err() != nil:
		return true, nil
	}
	return false, err
}

// nextDeadline returns when the next commit, head or retry is due, or zero if none is pending.
func (l *publishLoop) nextDeadline() (at time.Time) {
	if l.term.Applied().Floor().Before(l.through) {
		at = l.committedAt.Add(l.commitInterval())
	}
	return backoff.Earliest(at, backoff.Earliest(l.heads.dueAt(l.through), l.nextRetry()))
}

// commitInterval returns the minimum interval between checkpoints while the segment is caught up.
func (l *publishLoop) commitInterval() time.Duration {
	if l.uncommitted >= l.cfg.BatchSize || l.uncommitted > 0 && !l.pace.busy {
		return l.cfg.commitEvery
	}
	return idleCommitFactor * l.cfg.commitEvery
}

// sharedReader lets the caught-up segments of one relay share their reads of the outbox. Segments at the same position
// wait together and receive the same page, so an append costs one query instead of one per segment. A segment with a
// backlog reads its own partitions instead.
type sharedReader struct {
	rows  Rows
	limit int
	ctx   context.Context // of Run
	stop  context.CancelFunc
	busy  sync.WaitGroup

	mu       sync.Mutex
	segments int // number of segments that are publishing
	waits    map[eventstore.Position]*sharedWait
	reads    map[eventstore.Position]*sharedRead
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
	t.ctx, t.stop = context.WithCancel(ctx)
	return t
}

// close cancels the running calls of Rows.ReadPage and Rows.Wait, and blocks until they return.
func (t *sharedReader) close() {
	t.stop()
	t.busy.Wait()
}

// enter and leave count the segments that are publishing.
func (t *sharedReader) enter() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.segments++
	clear(t.reads) // a failover since the last lease term may have invalidated the cached pages
}

func (t *sharedReader) leave() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.segments--
	for after, r := range t.reads {
		t.evict(after, r)
	}
}

// wait calls Rows.Wait, sharing one call among the segments that wait at the same position.
func (t *sharedReader) wait(ctx context.Context, after eventstore.Position) error {
	t.mu.Lock()
	w := t.waits[after]
	if w == nil {
		w = &sharedWait{done: make(chan struct{})}
		var waiting context.Context
		waiting, w.stop = context.WithCancel(t.ctx)
		t.waits[after] = w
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
		t.busy.Go(func() {
			page := readPage(t.ctx, t.rows, eventstore.OutboxQuery{Partition: eventstore.AllPartitions, After: after, Limit: t.limit})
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
	if r.finished && t.reads[after] == r && (r.users >= t.segments || r.err != nil || !r.page.Through.After(after)) {
		delete(t.reads, after)
	}
}
