package backoff

import (
	"context"
	"time"
)

// Earliest returns the earlier of two deadlines. The zero time means no deadline.
func Earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// softExpiry is the cause of a context of [WithSoftTimeout].
type softExpiry struct{ hard <-chan struct{} }

func (softExpiry) Error() string { return context.DeadlineExceeded.Error() }
func (softExpiry) Unwrap() error { return context.DeadlineExceeded }

// WithSoftTimeout is [context.WithTimeout] for a wait that should check its condition at least once; see [Outlast].
func WithSoftTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, softExpiry{ctx.Done()})
}

// Outlast returns a context that ends with ctx, except that it ignores a soft timeout. After a soft timeout, it ends
// with the parent that was passed to [WithSoftTimeout].
func Outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, limited := ctx.Deadline(); !limited {
		return ctx, func() {}
	}
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	end := func() {
		if soft, ok := context.Cause(ctx).(softExpiry); ok {
			select {
			case <-soft.hard:
			case <-longer.Done():
			}
		}
		cancel()
	}
	if _, soft := context.Cause(ctx).(softExpiry); ctx.Err() != nil && !soft {
		cancel()
	}
	stop := context.AfterFunc(ctx, end)
	return longer, func() { stop(); cancel() }
}
