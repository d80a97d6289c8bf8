package admission

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

// Pass is the concurrency slot of an admitted request. It is safe for concurrent use.
type Pass struct {
	gate   *Gate
	permit permit // nil for class Operator
	start  time.Time
	done   atomic.Bool
}

// Done releases the request's concurrency slot. err is the result of the request; Config.Measures uses it to decide
// whether the duration counts as a latency sample. Only the first call has an effect. Done does nothing on a nil Pass,
// so it can be deferred before the error of Admit is checked.
//
// Always defer Done. Without it, the slot is silently lost until the process exits.
func (p *Pass) Done(err error) {
	if p == nil {
		return
	}
	measured := false
	defer func() { p.release(measured, errors.Is(err, context.DeadlineExceeded)) }() // runs even if Measures panics
	measured = p.permit != nil && p.gate.cfg.Measures(err)
}

// release frees the slot. measured and timedOut are passed to [estimator.recordCompletion].
func (p *Pass) release(measured, timedOut bool) {
	if !p.done.CompareAndSwap(false, true) {
		return
	}
	g := p.gate
	if p.permit == nil {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.operators--
		return
	}
	now := time.Now()
	took := now.Sub(p.start)
	measured = measured && took > 0 // the limiter divides by the duration

	// Release the permit under the lock. Otherwise the next request could take it while this one still counts as running.
	g.mu.Lock()
	defer g.mu.Unlock()
	if measured {
		p.permit.Record()
	} else {
		p.permit.Drop()
	}
	g.running--
	g.estimator.recordCompletion(now, took, measured, timedOut, g.waiting > 0)
	g.dispatch(time.Now())
}
