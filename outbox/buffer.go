package outbox

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// errBufferClosed ends those who wait at a buffer.
var errBufferClosed = errors.New("outbox: buffer closed")

// buffer stands between one receiver and many readers and holds at most credit entries or
// [pagesize.BufferBytes]. Entries are numbered as they
// arrive, every reader gets all of them in that order, and what each reader has had goes.
//
// A buffer that is full holds the receiver back, which is how a broker learns to wait. It does so for the sake of the
// fastest reader only: when one has read everything, entries that slower readers have not seen make room. Those learn
// of it (see [reader.look]) and get what they missed elsewhere. So one slow reader never holds the others.
//
// All methods are safe for concurrent use. A buffer starts no goroutine and polls nothing.
type buffer[T any] struct {
	mu      sync.Mutex
	ring    []T    // entry n is at n % len(ring); what is not held is zero
	first   uint64 // number of the oldest entry held
	next    uint64 // number of the entry that arrives next
	readers []*reader[T]
	room    chan struct{} // holds a token when it may be worth trying to put again
	done    chan struct{} // closed by close
	closed  bool
	size    func(*T) int
	bytes   int // of the entries held
}

// newBuffer returns a buffer of at most credit entries; fewer than one count as one.
func newBuffer[T any](credit int) *buffer[T] {
	return &buffer[T]{ring: make([]T, max(credit, 1)), room: make(chan struct{}, 1), done: make(chan struct{}), size: func(*T) int { return 0 }}
}

// newItemBuffer returns a buffer for messages, which counts their bytes.
func newItemBuffer(credit int) *buffer[item] {
	b := newBuffer[item](credit)
	b.size = func(it *item) int { return pagesize.Of(&it.RecordedEvent) }
	return b
}

// at returns the slot of entry n.
func (b *buffer[T]) at(n uint64) *T { return &b.ring[n%uint64(len(b.ring))] }

// put adds an entry. While the buffer is full it waits for room, until ctx ends or the buffer is closed; then the entry
// has not been added.
func (b *buffer[T]) put(ctx context.Context, entry T) error {
	for {
		if ok, err := b.add(entry); ok || err != nil {
			return err
		}
		select {
		case <-b.room:
		case <-b.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryPut adds an entry unless that would have to wait, or the buffer is closed. It reports whether it did.
func (b *buffer[T]) tryPut(entry T) bool {
	ok, _ := b.add(entry)
	return ok
}

func (b *buffer[T]) add(entry T) (bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false, errBufferClosed
	}
	for b.full() {
		if !b.makeRoom() {
			return false, nil
		}
	}
	*b.at(b.next) = entry
	b.bytes += b.size(b.at(b.next))
	b.next++
	for _, r := range b.readers {
		signal(r.more)
	}
	if !b.full() {
		signal(b.room) // another one may wait to put, whose token this was
	}
	return true, nil
}

func (b *buffer[T]) full() bool {
	return b.next-b.first == uint64(len(b.ring)) || b.bytes >= pagesize.BufferBytes
}

// makeRoom lets the oldest entries of a full buffer go, if nobody reads or some reader has read everything. For a reader
// a quarter goes at once: one by one, the reader that keeps up would get its entries one by one as well.
func (b *buffer[T]) makeRoom() bool {
	if len(b.readers) == 0 {
		b.release(b.first + 1)
		return true
	}
	if !slices.ContainsFunc(b.readers, func(r *reader[T]) bool { return r.cursor == b.next }) {
		return false
	}
	b.release(b.first + max((b.next-b.first)/4, 1))
	return true
}

// release lets go of the entries before number n, so that nothing keeps them in memory.
func (b *buffer[T]) release(n uint64) {
	var none T
	for ; b.first < n; b.first++ {
		b.bytes -= b.size(b.at(b.first))
		*b.at(b.first) = none
	}
}

// settle releases what every reader has had. Without any reader nothing counts as read.
func (b *buffer[T]) settle() {
	if len(b.readers) > 0 {
		slowest := b.next
		for _, r := range b.readers {
			slowest = min(slowest, r.cursor)
		}
		b.release(slowest)
	}
	signal(b.room) // also for a reader that has now read everything, or is gone
}

// close ends every put that waits. Readers still get what is held, and then [errBufferClosed].
func (b *buffer[T]) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		close(b.done)
	}
}

// reader is one reader's place in a buffer. It is for one goroutine.
type reader[T any] struct {
	buffer *buffer[T]
	cursor uint64        // number of the entry it gets next
	more   chan struct{} // holds a token when something arrived
	gone   bool
}

// reader returns a new reader that begins with the oldest entry held. It must leave when it is done, or it holds the
// others back.
func (b *buffer[T]) reader() *reader[T] {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &reader[T]{buffer: b, cursor: b.first, more: make(chan struct{}, 1)}
	b.readers = append(b.readers, r)
	signal(b.room)
	return r
}

// look moves the next entries into batch, up to its length or [pagesize.Bytes], and returns how many; it does not wait. overrun
// reports that entries between the last batch and this one went to make room: what follows begins at the oldest held.
// end reports that nothing more will come.
func (r *reader[T]) look(batch []T) (n int, overrun, end bool) {
	b := r.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.gone {
		return 0, false, true
	}
	if overrun = r.cursor < b.first; overrun {
		r.cursor = b.first
	}
	for size := 0; n < len(batch) && size < pagesize.Bytes && r.cursor < b.next; n++ {
		batch[n] = *b.at(r.cursor)
		size += b.size(&batch[n])
		r.cursor++
	}
	if n > 0 || overrun {
		b.settle()
	}
	return n, overrun, b.closed && r.cursor == b.next
}

// next is look that waits for an entry, until ctx ends or the buffer is closed and read to its end.
func (r *reader[T]) next(ctx context.Context, batch []T) (n int, overrun bool, err error) {
	for {
		n, overrun, end := r.look(batch)
		if n > 0 || len(batch) == 0 {
			return n, overrun, nil
		}
		if end {
			return 0, overrun, errBufferClosed
		}
		select {
		case <-r.more:
		case <-r.buffer.done:
		case <-ctx.Done():
			return 0, overrun, ctx.Err()
		}
	}
}

// leave ends the reader: it gets nothing more and holds nobody. Leaving twice is leaving once.
func (r *reader[T]) leave() {
	b := r.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.gone {
		return
	}
	r.gone = true
	b.readers = slices.DeleteFunc(b.readers, func(o *reader[T]) bool { return o == r })
	b.settle()
}

// signal puts a token where there is none.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
