// Package backoff provides cancellable sleeps, jitter and exponential delays. It uses only the standard library.
package backoff

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"
)

// The default limits of an exponential delay.
const DefaultMin, DefaultMax = 50 * time.Millisecond, 5 * time.Second

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrWake(ctx, d, nil) }

// SleepOrWake waits for d or for a receive from wake. It returns false if ctx ends first.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Wake sends to wake unless its buffer is full, so that several calls end only one wait.
func Wake(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}

// Jitter returns a random duration in [d/2, d], so that processes do not retry together. d must not be negative.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d/2+1) }

// Nth returns delay number n, counted from 1, of a default [Exponential].
func Nth(n int) time.Duration { return Jitter(min(DefaultMin<<min(n-1, 8), DefaultMax)) }

// Exponential yields jittered delays whose upper limit doubles from Min (default 50 ms) to Max (default 5 s).
type Exponential struct {
	Min, Max time.Duration
	limit    time.Duration
}

// Next returns the next delay.
func (e *Exponential) Next() time.Duration {
	e.limit = min(max(2*e.limit, cmp.Or(e.Min, DefaultMin)), cmp.Or(e.Max, DefaultMax))
	return Jitter(e.limit)
}

// Sleep waits for the next delay. It returns false if ctx ends first.
func (e *Exponential) Sleep(ctx context.Context) bool { return Sleep(ctx, e.Next()) }

// Active reports whether a delay was taken since the last Reset.
func (e *Exponential) Active() bool { return e.limit > 0 }

// Reset starts again from Min.
func (e *Exponential) Reset() { e.limit = 0 }

var processStart = time.Now()

// NextTick returns the first multiple of period after t, counted from the start of the process. Goroutines that sleep
// until it wake together and can share one statement, while different processes stay apart.
func NextTick(t time.Time, period time.Duration) time.Time {
	past := t.Sub(processStart) % period
	if past < 0 { // t precedes the start
		past += period
	}
	return t.Add(period - past)
}
