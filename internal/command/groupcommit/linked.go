package groupcommit

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/chain"
)

// gatherTimeout limits how long a call waits for those that will follow it.
const gatherTimeout = time.Millisecond

// Follow is like [Queue.Do] for an item that may build on earlier ones. The item joins a batch whatever the load, and
// never runs on its own. It comes after the items of link.After in its batch, unless those are committed already. It may
// share the locks in streams with them, but not those in keys.
//
// Follow settles link.Fate, though after a cancellation possibly later than it returns. If the item's batch hangs, the
// fate counts as failed even if the item is committed in the end. If the item was not committed, overtaken reports that it
// did not get into a batch because an earlier item failed.
func (q *Queue[T]) Follow(ctx context.Context, link *chain.Link, streams, keys []uint64, weight int, item T) (committed, overtaken bool, err error) {
	locks := slices.Concat(streams, keys)
	q.enter(locks)
	defer q.leave(locks)
	c, solo := q.join(ctx, link, keys, weight, item)
	if link.Fate.Pending() || link.Fate.Committed() {
		link.Queued()
	}
	if solo {
		committed, err = q.runSolo(ctx, c)
		return committed, false, err
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		if q.abandon(c) {
			return false, false, fmt.Errorf("%w: %w", eventstore.ErrUnconfirmed, ctx.Err())
		}
	}
	return c.committed, c.overtaken, c.err
}

// join queues an item, in its reserved place if it has one. If solo is set, the caller must run the call itself.
func (q *Queue[T]) join(ctx context.Context, link *chain.Link, keys []uint64, weight int, item T) (c *call[T], solo bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	c, reserved := q.linked[link.Fate]
	if !reserved {
		c = &call[T]{link: link, done: make(chan struct{})}
		q.linked[link.Fate] = c
	}
	c.item = item
	c.weight = weight
	c.reserved = false
	switch {
	case link.Fate.Failed(): // it has lost its reserved place
		c.overtaken = slices.ContainsFunc(link.After, (*chain.Fate).Failed)
		q.finish(c, false, nil)
		return c, false
	case ctx.Err() != nil || slices.ContainsFunc(keys, func(key uint64) bool { return q.locks[key] > 1 }):
		q.withdraw(c)
		return c, false
	case reserved:
		q.review()
	case q.isSolo(link):
		c.batch = &batch{}
		return c, true
	default:
		q.place(c)
	}
	if link.More {
		q.startWorkerSoon()
	} else {
		q.startWorker()
	}
	return c, false
}

// isSolo reports whether a call has nobody to wait for or to share with. The caller must hold mu.
func (q *Queue[T]) isSolo(link *chain.Link) bool {
	return q.Solo != nil && !link.More && len(link.After) == 0 && q.active <= q.Threshold && !q.Busy()
}

// runSolo commits c. Calls that build on it wait as for any batch.
func (q *Queue[T]) runSolo(ctx context.Context, c *call[T]) (committed bool, err error) {
	hung := time.AfterFunc(hangTimeout, func() { q.releaseFollowers(c.batch) })
	defer func() {
		hung.Stop()
		q.mu.Lock()
		defer q.mu.Unlock()
		q.finish(c, committed, err)
		q.review()
		q.startWorker()
	}()
	return q.Solo(ctx, c.item)
}

// startWorkerSoon gives the commands that wait to follow a call the time to join its batch. The last of them starts the
// worker, unless it is slow or appends nothing. The caller must hold mu.
func (q *Queue[T]) startWorkerSoon() {
	if q.gathering {
		return
	}
	q.gathering = true
	time.AfterFunc(gatherTimeout, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.gathering = false
		q.startWorker()
	})
}

// place adds c to the calls that the next batch can take, or to those that must wait for a running batch. It finishes c
// if c builds on a call that has failed or is not queued. The caller must hold mu.
func (q *Queue[T]) place(c *call[T]) {
	c.blocked = c.reserved
	if c.link != nil {
		for _, fate := range c.link.After {
			switch earlier := q.linked[fate]; {
			case earlier != nil:
				c.blocked = c.blocked || earlier.blocked || earlier.batch != nil
			case !fate.Committed():
				c.overtaken = true
				q.finish(c, false, nil)
				return
			}
		}
	}
	if c.blocked {
		q.blocked = append(q.blocked, c)
	} else {
		q.waiting = append(q.waiting, c)
	}
}

// review places all queued calls again, after others have started or ended. Every call still follows those that it
// builds on. The caller must hold mu.
func (q *Queue[T]) review() {
	if len(q.linked) == 0 {
		return
	}
	calls := slices.Concat(q.waiting, q.blocked)
	q.waiting = nil
	q.blocked = nil
	for _, c := range calls {
		q.place(c)
	}
}

// releaseFollowers ends the wait of the calls that build on a hung batch, as if its commit were unconfirmed.
func (q *Queue[T]) releaseFollowers(b *batch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for fate, c := range q.linked {
		if c.batch == b {
			delete(q.linked, fate)
			fate.Settle(false)
		}
	}
	q.review()
}

// finish gives c its result. The caller must hold mu.
func (q *Queue[T]) finish(c *call[T], committed bool, err error) {
	c.committed = committed
	c.err = err
	if c.link != nil {
		delete(q.linked, c.link.Fate)
		c.link.Fate.Settle(committed)
	}
	close(c.done)
}
