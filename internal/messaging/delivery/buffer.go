package delivery

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

var errBufferClosed = errors.New("outbox: buffer closed")

// buffer is a ring buffer that delivers every entry, in order, to each of its readers. Its size is limited by its
// capacity and by [pagesize.BufferBytes]. An entry is released when all readers have read it.
//
// A full buffer blocks the writer, which applies backpressure to the broker. It does so only until the fastest reader
// has read everything. The buffer then evicts entries that slower readers have not read, so that a slow reader never
// delays the others. [reader.poll] reports the overrun to those readers.
//
// All methods are safe for concurrent use.
type buffer[T any] struct {
	mu      sync.Mutex
	ring    []T    // entry n is at n % len(ring); unused slots are zero
	first   uint64 // number of the oldest entry
	next    uint64 // number of the next entry to arrive
	readers []*reader[T]
	room    chan struct{} // signaled when a blocked put should try again
	done    chan struct{} // closed by close
	closed  bool
	size    func(*T) int
	bytes   int // total size of the entries
}

// newBuffer returns a buffer for capacity entries, whose bytes size returns. The minimum capacity is 1.
func newBuffer[T any](capacity int, size func(*T) int) *buffer[T] {
	return &buffer[T]{ring: make([]T, max(capacity, 1)), room: make(chan struct{}, 1), done: make(chan struct{}), size: size}
}

func (b *buffer[T]) at(n uint64) *T { return &b.ring[n%uint64(len(b.ring))] }

// put adds an entry, waiting while the buffer is full. If ctx ends or the buffer is closed first, it returns an error
// and the entry is not added.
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

// tryPut adds an entry unless the buffer is full or closed, and reports whether it did.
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
		backoff.Wake(r.ready)
	}
	if !b.full() {
		backoff.Wake(b.room) // pass the signal on to another blocked put
	}
	return true, nil
}

func (b *buffer[T]) full() bool {
	return b.next-b.first == uint64(len(b.ring)) || b.bytes >= pagesize.BufferBytes
}

func (b *buffer[T]) halfFull() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.next-b.first >= uint64(len(b.ring)/2) || b.bytes >= pagesize.BufferBytes/2
}

// makeRoom evicts the oldest entries if the buffer has no readers or one reader has read everything. It reports whether
// it did. With readers it evicts a quarter of the entries, so that the fastest reader still receives batches instead of
// single entries.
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

// release removes the entries before number n and zeroes their slots for the garbage collector.
func (b *buffer[T]) release(n uint64) {
	var none T
	for ; b.first < n; b.first++ {
		b.bytes -= b.size(b.at(b.first))
		*b.at(b.first) = none
	}
}

// releaseRead releases the entries that all readers have read. Without readers it releases none.
func (b *buffer[T]) releaseRead() {
	if len(b.readers) > 0 {
		slowest := b.next
		for _, r := range b.readers {
			slowest = min(slowest, r.cursor)
		}
		b.release(slowest)
	}
	backoff.Wake(b.room) // wake a blocked put: it may be able to evict entries now, even if none was released
}

// close makes every put fail, including blocked ones. Readers receive the remaining entries and then [errBufferClosed].
func (b *buffer[T]) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.closed {
		b.closed = true
		close(b.done)
	}
}

// reader is a cursor in a buffer. It is not safe for concurrent use.
type reader[T any] struct {
	buffer *buffer[T]
	cursor uint64        // number of the next entry to read
	ready  chan struct{} // signaled when an entry arrives
	closed bool
	behind bool // the last poll has left entries unread
}

// reader returns a new reader that starts at the oldest entry. The caller must close it, or the buffer retains entries
// for it.
func (b *buffer[T]) reader() *reader[T] {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &reader[T]{buffer: b, cursor: b.first, ready: make(chan struct{}, 1)}
	b.readers = append(b.readers, r)
	backoff.Wake(b.room)
	return r
}

// poll copies the next entries into batch without waiting, up to len(batch) entries or [pagesize.Bytes], and returns
// their number. overrun reports that unread entries were evicted since the last call. end reports that no more entries
// will arrive.
func (r *reader[T]) poll(batch []T) (n int, overrun, end bool) {
	b := r.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.closed {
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
	r.behind = r.cursor < b.next
	if n > 0 || overrun {
		b.releaseRead()
	}
	return n, overrun, b.closed && r.cursor == b.next
}

// next is like poll but waits for an entry. It fails when ctx ends or when a closed buffer has been read to its end.
func (r *reader[T]) next(ctx context.Context, batch []T) (n int, overrun bool, err error) {
	for {
		n, overrun, end := r.poll(batch)
		if n > 0 || len(batch) == 0 {
			return n, overrun, nil
		}
		if end {
			return 0, overrun, errBufferClosed
		}
		select {
		case <-r.ready:
		case <-r.buffer.done:
		case <-ctx.Done():
			return 0, overrun, ctx.Err()
		}
	}
}

// close removes the reader from its buffer. It is idempotent.
func (r *reader[T]) close() {
	b := r.buffer
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.closed {
		return
	}
	r.closed = true
	b.readers = slices.DeleteFunc(b.readers, func(o *reader[T]) bool { return o == r })
	b.releaseRead()
}
