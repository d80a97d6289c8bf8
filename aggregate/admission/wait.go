package admission

import (
	"context"
	"time"
)

// wait blocks until w has a decision. Each waiter runs its own expiry timer, so the gate needs no goroutine.
func (g *Gate) wait(ctx context.Context, w *waiter) decision {
	timer := time.NewTimer(g.untilExpiry(w))
	defer timer.Stop()
	for {
		select {
		case <-w.decided:
			return g.releaseIfCancelled(ctx, w.decision)
		case <-ctx.Done():
			return g.cancelWait(ctx, w)
		case <-timer.C:
			if left := g.expire(w); left > 0 {
				timer.Reset(left)
			}
		}
	}
}

func (g *Gate) untilExpiry(w *waiter) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.untilExpiryLocked(time.Now(), w)
}

func (g *Gate) untilExpiryLocked(now time.Time, w *waiter) time.Duration {
	left := w.expiresAt.Sub(now)
	if !w.deadline.IsZero() {
		// Add a nanosecond, because at the exact instant the request could still finish in time.
		left = min(left, w.deadline.Sub(now)-g.estimator.serviceTime+1)
	}
	return max(left, 1)
}

// expire rejects w if it has expired. Otherwise it returns the time until the next check, because the latency estimate
// may have fallen. It returns 0 if w has a decision.
func (g *Gate) expire(w *waiter) time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.queue == nil {
		return 0
	}
	now := time.Now()
	reason := g.expiryReason(now, w)
	if reason == "" {
		return g.untilExpiryLocked(now, w)
	}
	g.evict(now, w, reason)
	return 0
}

// cancelWait removes a waiter whose context has ended, unless the waiter already has a decision.
func (g *Gate) cancelWait(ctx context.Context, w *waiter) decision {
	g.mu.Lock()
	if w.queue == nil {
		g.mu.Unlock()
		return g.releaseIfCancelled(ctx, w.decision)
	}
	defer g.mu.Unlock()
	g.remove(w)
	g.counters.cancelled++
	d := g.withLoad(decision{err: ctx.Err()})
	d.waited = time.Since(w.enqueuedAt)
	return d
}

// releaseIfCancelled releases a slot that was granted just as the waiter's context ended, so that the next waiter gets
// it.
func (g *Gate) releaseIfCancelled(ctx context.Context, d decision) decision {
	err := ctx.Err()
	if err == nil || d.pass == nil {
		return d
	}
	d.pass.release(false, false)
	d.pass, d.err = nil, err
	g.mu.Lock()
	defer g.mu.Unlock()
	g.counters.admitted--
	g.counters.cancelled++
	return d
}
