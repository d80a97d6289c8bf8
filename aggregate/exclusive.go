package aggregate

import "github.com/daybook-go/daybook/eventstore"

// Exclusive locks the command's streams while it loads and decides, so that no process can append to them and the
// command cannot conflict. The lock holds a database connection and makes other writers wait. Use it for heavily
// contended streams, and for decisions that are expensive to repeat. By default, only the last retry takes the lock.
//
// Handle locks its stream from the first attempt. Transact does not know its streams in advance, so each retry locks
// the streams that the previous attempt used. A nested command on a locked stream blocks until its context ends.
//
// The option needs an [eventstore.StreamLocker]. It has no effect on other stores, such as one bound to a transaction.
func Exclusive() HandleOption { return exclusiveOption{} }

type exclusiveOption struct{}

func (exclusiveOption) applyHandle(c *handleConfig) { c.exclusive = true }

// locker returns the locker for this attempt, or nil if the attempt runs without locks.
func (c *command) locker(last bool) eventstore.StreamLocker {
	if len(c.streams) == 0 || !last && !c.config.exclusive {
		return nil
	}
	locker, _ := c.store.(eventstore.StreamLocker)
	return locker
}
