package aggregate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// WithoutLanes turns off the per-stream queue for a repository. Its commands on one aggregate then run concurrently, as
// those of different processes do. Conflicts are still detected and retried.
//
// By default, a process decides the commands on one aggregate in arrival order, across all repositories on the same
// store value, and those that wait share one transaction. The queue only saves work, and correctness does not depend on
// it. A command that runs for longer than a second stops blocking the next one, so a nested command on the same
// aggregate is delayed by that second.
func WithoutLanes() Option {
	return optionFunc(func(c *repositoryConfig) { c.noQueues = true })
}

type queueKey struct {
	store  ability.Store
	stream eventstore.StreamID
}

// streamQueues serializes the commands of this process per stream, across all repositories.
var streamQueues = newKeyedMutex[queueKey](holdTimeout)

// lockQueues locks all keys in the given order. After an error it holds none of them. waited has the keys that were not
// free.
func lockQueues(ctx context.Context, mutex *keyedMutex[queueKey], keys []queueKey) (unlock func(), waited []queueKey, err error) {
	held := make([]*ticket, 0, len(keys))
	unlock = func() {
		for i, own := range held {
			mutex.unlock(keys[i], own, false)
		}
	}
	for _, key := range keys {
		own, err := mutex.lock(ctx, key)
		if err != nil {
			unlock()
			return nil, nil, err
		}
		held = append(held, own)
		if own.granted != nil {
			waited = append(waited, key)
		}
	}
	return unlock, waited, nil
}

// enterQueues enters the queues that the command is known to need, and returns those in which it waited. A command in
// the caller's transaction enters none: the commands ahead of it could be waiting for that transaction's locks.
func (c *command) enterQueues(ctx context.Context) ([]queueKey, error) {
	if joined.Active(ctx) {
		return nil, nil
	}
	c.leaveQueues()
	unlock, waited, err := lockQueues(ctx, streamQueues, c.queues)
	if err != nil {
		return nil, &queueError{c.operation, err}
	}
	c.releaseQueues, c.heldQueues = unlock, c.queues
	return waited, nil
}

// queueError is the error of a context that ended while its command waited for others.
type queueError struct {
	operation string
	err       error
}

func (e *queueError) Error() string {
	return fmt.Sprintf("aggregate: %s: wait for earlier commands: %v", e.operation, e.err)
}

func (e *queueError) Unwrap() error { return e.err }

func (c *command) leaveQueues() {
	if c.releaseQueues != nil {
		c.releaseQueues()
	}
	c.releaseQueues, c.heldQueues = nil, nil
}

// holdTimeout is how long a command may hold a stream's queue or an idempotency key before the next one starts anyway.
const holdTimeout = time.Second

// keyedMutex serializes callers that lock the same key, in FIFO order. It only avoids wasted work, and correctness must
// not depend on it: a holder that exceeds timeout loses the lock to the next waiter. A nested command on the same key
// therefore cannot deadlock, and a slow holder admits one waiter per timeout instead of all at once.
//
// It uses memory only for keys in use, and is safe for concurrent use.
type keyedMutex[K comparable] struct {
	timeout time.Duration

	mu     sync.Mutex
	queues map[K]*waitQueue
}

type waitQueue struct {
	holder  *ticket
	since   time.Time // when holder got the lock
	waiting []*ticket
}

// ticket identifies one caller of lock. granted is closed when a waiting caller gets the lock. It is nil if the caller
// did not wait.
type ticket struct{ granted chan struct{} }

func newKeyedMutex[K comparable](timeout time.Duration) *keyedMutex[K] {
	return &keyedMutex[K]{timeout: timeout, queues: map[K]*waitQueue{}}
}

// lock waits for the key, and returns the ticket to pass to unlock. It returns the context's error if ctx ends first.
func (m *keyedMutex[K]) lock(ctx context.Context, key K) (*ticket, error) {
	own := m.enqueue(key, true)
	if own.granted == nil {
		return own, nil
	}
	timer := time.NewTimer(m.timeout)
	defer timer.Stop()
	for {
		select {
		case <-own.granted:
			return own, nil
		case <-ctx.Done():
			m.cancel(key, own)
			return nil, ctx.Err()
		case <-timer.C:
			timer.Reset(m.preempt(key))
		}
	}
}

func (m *keyedMutex[K]) hasWaiters(key K) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queues[key]
	return q != nil && len(q.waiting) > 0
}

// tryLock locks the key if it is free, and returns nil otherwise.
func (m *keyedMutex[K]) tryLock(key K) *ticket { return m.enqueue(key, false) }

// enqueue locks the key if it is free. Otherwise it adds a waiter if wait is true, and returns nil if not.
func (m *keyedMutex[K]) enqueue(key K, wait bool) (own *ticket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if q := m.queues[key]; q == nil {
		own = &ticket{}
		m.queues[key] = &waitQueue{holder: own, since: time.Now()}
	} else if wait {
		own = &ticket{granted: make(chan struct{})}
		q.waiting = append(q.waiting, own)
	}
	return own
}

// unlock passes the key to the next waiter or, with wakeAll, releases all waiters at once. It does nothing if the
// ticket does not hold the lock.
func (m *keyedMutex[K]) unlock(key K, own *ticket, wakeAll bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queues[key]
	if q == nil || q.holder != own {
		return
	}
	if !wakeAll {
		m.grantNext(key, q)
		return
	}
	for _, w := range q.waiting {
		close(w.granted)
	}
	delete(m.queues, key)
}

// cancel removes a waiter. If the waiter was granted the lock at the same moment, cancel passes the lock on.
func (m *keyedMutex[K]) cancel(key K, own *ticket) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queues[key]
	switch {
	case q == nil:
	case q.holder == own:
		m.grantNext(key, q)
	default:
		q.waiting = slices.DeleteFunc(q.waiting, func(w *ticket) bool { return w == own })
	}
}

// preempt passes the lock on if its holder has exceeded the timeout. It returns the time until the next check.
func (m *keyedMutex[K]) preempt(key K) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queues[key]
	if q == nil {
		return m.timeout
	}
	if time.Since(q.since) >= m.timeout {
		m.grantNext(key, q)
	}
	return max(m.timeout-time.Since(q.since), time.Millisecond)
}

func (m *keyedMutex[K]) grantNext(key K, q *waitQueue) {
	if len(q.waiting) == 0 {
		delete(m.queues, key)
		return
	}
	q.holder, q.since = q.waiting[0], time.Now()
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
	close(q.holder.granted)
}
