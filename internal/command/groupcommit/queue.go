// Package groupcommit collects concurrent calls into batches. A batch is the calls that arrived while the previous one
// ran, and waits only for calls that are announced. An idle queue has no goroutines.
package groupcommit

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
)

const (
	// Capacity is the highest total weight of a batch.
	Capacity = 128
	// backlogPerWorker is the number of waiting calls per running worker above which another worker starts.
	backlogPerWorker = 8
	// stallTimeout is how long a running batch counts toward the limit [Queue.Workers]. After that another batch may
	// start, so that one hung connection does not stop the queue.
	stallTimeout = time.Second
	// hangTimeout is how long calls wait for a running batch on which they build.
	hangTimeout = 5 * time.Second
)

// Queue batches items of type T. Set its fields before the first call.
type Queue[T any] struct {
	// Threshold is the number of concurrent calls up to which calls run on their own, without batching.
	Threshold int
	// Workers limits the concurrent batches.
	Workers int
	// Commit commits one batch. It must acquire a connection and then call take exactly once, even if it got no
	// connection. take returns the items, possibly none, and a context that is cancelled when all their callers have
	// given up.
	//
	// Commit reports for each item whether it was committed. The other items then run on their own. An error means that
	// their result is unknown; each of their callers receives it.
	Commit func(take func() (context.Context, []T)) (committed []bool, err error)
	// Solo commits an item of [Queue.Follow] as a batch of one, on the goroutine of its caller. It is used while the load
	// is low, so that a few callers do not wait for each other. Busy reports that more calls are about to arrive. Both may
	// be nil.
	Solo func(ctx context.Context, item T) (committed bool, err error)
	Busy func() bool

	mu        sync.Mutex
	active    int            // the number of Do calls in progress
	locks     map[uint64]int // the number of active calls that need each lock
	waiting   []*call[T]
	blocked   []*call[T]               // calls that are reserved, or build on such a call or a running batch
	linked    map[*chain.Fate]*call[T] // the unfinished calls of Follow
	workers   int
	gathering bool // the timer of startWorkerSoon runs
	pending   bool // a worker has started, but has not taken its batch yet
}

type call[T any] struct {
	item      T
	weight    int
	link      *chain.Link // nil for a call of Do
	batch     *batch      // nil while waiting
	reserved  bool        // the call has no item yet
	blocked   bool
	overtaken bool
	done      chan struct{}
	committed bool
	err       error
}

type batch struct {
	taken   bool
	callers int
	cancel  context.CancelFunc
}

// Do commits an item as part of a batch. It calls direct instead if the load is low, or if the batch did not commit the
// item. It also calls direct if another active call needs one of the same locks.
//
// weight must be between 1 and [Capacity]. A batch may still use the item after Do has returned an error.
func (q *Queue[T]) Do(ctx context.Context, locks []uint64, weight int, item func() T, direct func() error) error {
	join := q.enter(locks)
	defer q.leave(locks)
	if !join || ctx.Err() != nil {
		return direct()
	}
	c := &call[T]{item: item(), weight: weight, done: make(chan struct{})}
	q.mu.Lock()
	q.waiting = append(q.waiting, c)
	q.startWorker()
	q.mu.Unlock()
	select {
	case <-c.done:
	case <-ctx.Done():
		if q.abandon(c) {
			return fmt.Errorf("%w: %w", eventstore.ErrUnconfirmed, ctx.Err())
		}
	}
	if c.committed || c.err != nil {
		return c.err
	}
	return direct()
}

// Waiting returns the number of calls that wait for a batch.
func (q *Queue[T]) Waiting() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) + len(q.blocked)
}

// makeMaps prepares a new queue. The caller must hold mu.
func (q *Queue[T]) makeMaps() {
	if q.locks == nil {
		q.locks = map[uint64]int{}
		q.linked = map[*chain.Fate]*call[T]{}
	}
}

func (q *Queue[T]) enter(locks []uint64) (join bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.makeMaps()
	q.active++
	join = q.active > q.Threshold
	for _, lock := range locks {
		q.locks[lock]++
		join = join && q.locks[lock] == 1
	}
	return join
}

func (q *Queue[T]) leave(locks []uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.active--
	for _, lock := range locks {
		if q.locks[lock]--; q.locks[lock] == 0 {
			delete(q.locks, lock)
		}
	}
}

// abandon withdraws a cancelled call and reports whether its batch is running.
func (q *Queue[T]) abandon(c *call[T]) (running bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case <-c.done:
		return false
	default:
	}
	if c.batch == nil {
		q.withdraw(c)
		return false
	}
	if c.batch.callers--; c.batch.callers == 0 {
		c.batch.cancel()
	}
	return true
}

// withdraw ends a call that is in no batch, and those that build on it. The caller must hold mu.
func (q *Queue[T]) withdraw(c *call[T]) {
	q.waiting = slices.DeleteFunc(q.waiting, func(other *call[T]) bool { return other == c })
	q.blocked = slices.DeleteFunc(q.blocked, func(other *call[T]) bool { return other == c })
	q.finish(c, false, nil)
	q.review()
}

// startWorker starts a worker if enough calls are waiting and the limit allows it. The caller must hold mu.
func (q *Queue[T]) startWorker() {
	if !q.pending && q.workers < q.Workers && len(q.waiting) > q.workers*backlogPerWorker {
		q.workers++
		q.pending = true
		go q.work()
	}
}

func (q *Queue[T]) endWorker(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.workers--
	q.pending = q.pending && b.taken
	q.startWorker()
}

func (q *Queue[T]) work() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var calls []*call[T]
	b := &batch{cancel: cancel}
	stalled := time.AfterFunc(stallTimeout, func() { q.endWorker(b) })
	hung := time.AfterFunc(hangTimeout, func() { q.releaseFollowers(b) })
	defer hung.Stop()
	committed, err := q.Commit(func() (context.Context, []T) {
		calls = q.take(b)
		hung.Reset(hangTimeout)
		items := make([]T, len(calls))
		for i, c := range calls {
			items[i] = c.item
		}
		return ctx, items
	})
	q.mu.Lock()
	for i, c := range calls {
		if i < len(committed) && committed[i] {
			q.finish(c, true, nil)
		} else {
			q.finish(c, false, err)
		}
	}
	q.review()
	q.startWorker()
	q.mu.Unlock()
	if stalled.Stop() {
		q.endWorker(b)
	}
}

// take moves the oldest waiting calls into b.
func (q *Queue[T]) take(b *batch) []*call[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	weight := 0
	for _, c := range q.waiting {
		if weight += c.weight; weight > Capacity {
			break
		}
		c.batch = b
		b.callers++
	}
	calls := slices.Clone(q.waiting[:b.callers])
	q.waiting = slices.Delete(q.waiting, 0, b.callers)
	q.pending, b.taken = false, true
	q.review()
	q.startWorker()
	return calls
}
