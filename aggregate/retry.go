package aggregate

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

// Retry configures how a command is retried after a conflict or a busy database. Zero fields have their defaults. If
// the store supports it, the last retry is [Exclusive], so that other writers cannot starve a command.
type Retry struct {
	// Retries is the maximum number of attempts after the first. A merge (see [Unaffected]) counts as an attempt, but
	// the first merge does not wait. A negative value disables retries. The default is 3.
	Retries int
	// Base is the maximum wait before the first retry, and doubles with each further retry. The actual wait is random
	// between zero and that maximum, so that conflicting commands spread out. The default is 10 ms.
	Base time.Duration
	// Cap limits every wait. The default is 500 ms.
	Cap time.Duration
	// Sleep replaces the timer in tests. It must wait for d or until ctx ends, and return the context's error.
	Sleep func(ctx context.Context, d time.Duration) error
}

// WithDefaults returns r with its unset fields set to their defaults.
func (r Retry) WithDefaults() Retry {
	if r.Retries == 0 {
		r.Retries = 3
	}
	if r.Base <= 0 {
		r.Base = 10 * time.Millisecond
	}
	if r.Cap <= 0 {
		r.Cap = 500 * time.Millisecond
	}
	if r.Sleep == nil {
		r.Sleep = func(ctx context.Context, d time.Duration) error {
			backoff.Sleep(ctx, d)
			return ctx.Err()
		}
	}
	return r
}

// Wait sleeps for the backoff before the given retry, counted from 1. It returns the context's error if ctx ends first.
func (r Retry) Wait(ctx context.Context, retry int) error {
	r = r.WithDefaults()
	longest := r.Cap
	if shift := retry - 1; shift < 30 && r.Base<<shift < r.Cap && r.Base<<shift > 0 {
		longest = r.Base << shift
	}
	return r.Sleep(ctx, rand.N(longest+1))
}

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
