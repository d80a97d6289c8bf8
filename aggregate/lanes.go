package aggregate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// holdTimeout is how long a turn may last before the next begins beside it.
const holdTimeout = time.Second

// WithoutLanes lets the commands of a repository on one stream run side by side, as those of different processes do,
// instead of one after the other with all that this process has for the stream. Each still decides on what is stored, or again.
func WithoutLanes() Option {
	return optionFunc(func(c *repositoryConfig) { c.noQueues = true })
}

// keyedMutex lets those who name the same key go one after the other, in the order in which they came. It is a courtesy that
// saves work, never a lock that something depends on: who has had the turn for longer than patience loses it to the next
// in line. So a command that is given from within another one on the same key cannot hang for ever, and what is slow
// gains one companion in each such time, not all that wait.
//
// It takes memory only for keys in use, and is safe for concurrent use.
type keyedMutex[K comparable] struct {
	timeout time.Duration

	mu     sync.Mutex
	queues map[K]*waitQueue
}

// waitQueue is who has the turn, and who waits.
type waitQueue struct {
	holder  *ticket
	since   time.Time
	waiting []*ticket
}

// ticket is one who came. Its channel is closed when its turn has come.
type ticket struct{ granted chan struct{} }

func newKeyedMutex[K comparable](timeout time.Duration) *keyedMutex[K] {
	return &keyedMutex[K]{timeout: timeout, queues: map[K]*waitQueue{}}
}

// enter waits until it is the caller's turn, which the caller leaves. Waiting ends with ctx, whose error comes back then.
func (m *keyedMutex[K]) lock(ctx context.Context, key K) (*ticket, error) {
	own, first := m.enqueue(key)
	if first {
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

// tryLock takes the turn if nobody has it; else it returns nil.
func (m *keyedMutex[K]) tryLock(key K) *ticket {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.queues[key] != nil {
		return nil
	}
	own := &ticket{}
	m.queues[key] = &waitQueue{holder: own, since: time.Now()}
	return own
}

func (m *keyedMutex[K]) enqueue(key K) (own *ticket, first bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	q := m.queues[key]
	if q == nil {
		own = &ticket{}
		m.queues[key] = &waitQueue{holder: own, since: time.Now()}
		return own, true
	}
	own = &ticket{granted: make(chan struct{})}
	q.waiting = append(q.waiting, own)
	return own, false
}

// leave ends a turn; leaving again, or after the turn was lost, is harmless. open lets all that wait go at once.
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

// cancel leaves the line, or the turn that came in the same moment.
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

// hurry passes the turn on when it has lasted too long, and returns the time until the next look.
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

// queueKey is the way to one stream of a store.
type queueKey struct {
	store  any
	stream eventstore.StreamID
}

// streamQueues are the commands of this process that are on their way to a stream, through whichever repository.
var streamQueues = newKeyedMutex[queueKey](holdTimeout)

// lockQueues takes the lanes, one after the other.
func lockQueues(ctx context.Context, mutex *keyedMutex[queueKey], keys []queueKey) (unlock func(), err error) {
	held := make([]*ticket, 0, len(keys))
	unlock = func() {
		for i, own := range held {
			mutex.unlock(keys[i], own, false)
		}
	}
	for _, q := range keys {
		own, err := mutex.lock(ctx, q)
		if err != nil {
			unlock()
			return nil, err
		}
		held = append(held, own)
	}
	return unlock, nil
}

// enterQueues takes the lanes that the command is known to need, unless it has them.
func (c *command) enterQueues(ctx context.Context) error {
	if slices.Equal(c.keys, c.heldQueues) {
		return nil
	}
	c.leaveQueues()
	keys := slices.Clone(c.keys)
	unlock, err := lockQueues(ctx, streamQueues, keys)
	if err != nil {
		return fmt.Errorf("aggregate: %s: wait for the commands before it: %w", c.operation, err)
	}
	c.releaseQueues, c.heldQueues = unlock, keys
	return nil
}

func (c *command) leaveQueues() {
	if c.releaseQueues != nil {
		c.releaseQueues()
	}
	c.releaseQueues, c.heldQueues = nil, nil
}
