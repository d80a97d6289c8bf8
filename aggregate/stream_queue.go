package aggregate

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// WithoutLanes turns off the per-stream queue for a repository. Its commands on one aggregate then run concurrently, as
// those of different processes do. Conflicts are still detected and retried.
//
// By default, a process runs the commands on one aggregate in arrival order, across all repositories on the same store
// value. The queue only avoids conflicts, and correctness does not depend on it. A command that runs for longer than a
// second stops blocking the next one, so a nested command on the same aggregate is delayed by that second.
func WithoutLanes() Option {
	return optionFunc(func(c *repositoryConfig) { c.noQueues = true })
}

type queueKey struct {
	store  any
	stream eventstore.StreamID
}

// streamQueues serializes the commands of this process per stream, across all repositories.
var streamQueues = newKeyedMutex[queueKey](holdTimeout)

// lockQueues locks all keys in the given order. After an error it holds none of them.
func lockQueues(ctx context.Context, mutex *keyedMutex[queueKey], keys []queueKey) (unlock func(), err error) {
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
			return nil, err
		}
		held = append(held, own)
	}
	return unlock, nil
}

// enterQueues enters the queues that the command is known to need, unless it already holds them.
func (c *command) enterQueues(ctx context.Context) error {
	if slices.Equal(c.queues, c.heldQueues) {
		return nil
	}
	c.leaveQueues()
	unlock, err := lockQueues(ctx, streamQueues, c.queues)
	if err != nil {
		return fmt.Errorf("aggregate: %s: wait for earlier commands: %w", c.operation, err)
	}
	c.releaseQueues, c.heldQueues = unlock, c.queues
	return nil
}

func (c *command) leaveQueues() {
	if c.releaseQueues != nil {
		c.releaseQueues()
	}
	c.releaseQueues, c.heldQueues = nil, nil
}
