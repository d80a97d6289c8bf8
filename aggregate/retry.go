package aggregate

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/backoff"
)

// Retry says how often a command is tried again after a conflict or a busy database, and how long it waits in between.
// The zero value is the default.
//
// The last try is made as with [Exclusive] when the store can lock streams: a command that has lost against others all
// the time decides while none of them can write, and so gets through.
type Retry struct {
	// Retries is the greatest number of tries after the first. An append behind events that leave the decision right
	// (see [Unaffected]) is a try like any other, except that the first such needs no wait. A negative number means none.
	// Default 3.
	Retries int
	// Base is the longest wait before the first retry; it doubles with each further one. The wait itself is random
	// between nothing and that, so that commands which met once do not meet again. Default 10 ms.
	Base time.Duration
	// Cap is the longest wait of all. Default 500 ms.
	Cap time.Duration
	// Sleep waits for d or until ctx ends, and returns the error of ctx. It is for tests. Default: a timer.
	Sleep func(ctx context.Context, d time.Duration) error
}

// WithDefaults is r with the default for what is not set.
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

// Wait waits as long as r says before a retry, counted from 1, or until ctx ends, and returns the error of ctx then.
func (r Retry) Wait(ctx context.Context, retry int) error {
	r = r.WithDefaults()
	longest := r.Cap
	if shift := retry - 1; shift < 30 && r.Base<<shift < r.Cap && r.Base<<shift > 0 {
		longest = r.Base << shift
	}
	return r.Sleep(ctx, rand.N(longest+1))
}

func newEventID() (uuid.UUID, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return id, fmt.Errorf("make event id: %w", err)
	}
	return id, nil
}
