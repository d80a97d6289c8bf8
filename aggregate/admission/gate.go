package admission

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument"
)

// Request describes a request to a [Gate].
type Request struct {
	// Class is the request's priority.
	Class Class
	// Tenant identifies the customer that sent the request, and must come from trusted code. Within a class, tenants
	// are served round-robin, and all requests without a tenant count as one tenant. Fairness counts queued requests,
	// not their cost, and a tenant without competitors can use every slot.
	Tenant string
}

// Gate limits the number of concurrent requests, queues a few more, and rejects the rest. It is safe for concurrent
// use. It starts no goroutine, needs no closing, and works in the virtual time of testing/synctest. A queued request
// costs a channel and a timer.
//
// A gate protects one process. Gates in front of the same database do not coordinate; each finds its own limit. A gate
// also has a single latency estimate, so give much slower requests a gate of their own.
type Gate struct {
	cfg     Config
	limiter limiter

	mu        sync.Mutex
	queues    [numQueues]classQueue // by rank; empty unless all slots are in use
	waiting   int
	running   int
	operators int
	estimator estimator
	counters  counters
}

type counters struct {
	admitted, cancelled uint64
	shed                Shed
}

// decision is the outcome of admission for one request. Exactly one of pass, reason and err is set.
type decision struct {
	pass   *Pass
	reason Reason
	err    error // the context's error

	retryAfter      time.Duration // set with reason; before jitter
	waited          time.Duration
	queueLen, limit int
}

// New returns a gate, or an error that lists every invalid field of cfg.
func New(cfg Config) (*Gate, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("admission: New: %w", err)
	}
	cfg = cfg.withDefaults()
	return &Gate{cfg: cfg, limiter: newLimiter(cfg)}, nil
}

// Admit blocks until the request is admitted or rejected. The caller must call [Pass.Done] when an admitted request
// finishes, whether or not it succeeded.
//
// If Admit returns an error, the request must not run. The error is an [*OverloadedError] for a rejection, the
// context's error if ctx has ended, or an [*eventstore.InvalidError] for an unknown class.
//
// A request is rejected if the deadline of ctx is closer than the estimated latency. An idle gate admits such a request
// anyway, to refresh the estimate.
func (g *Gate) Admit(ctx context.Context, r Request) (*Pass, error) {
	if !r.Class.valid() {
		return nil, &eventstore.InvalidError{
			Field: "admission Request.Class", Value: strconv.Itoa(int(r.Class)), Reason: "is not known",
			Remedy: "use Critical, Normal, Bulk or Operator",
		}
	}
	w, d := g.decideOrEnqueue(ctx, r)
	if w != nil {
		d = g.wait(ctx, w)
	}
	pass, err := g.report(r, d)
	if d.reason != "" { // the application creates its gates, so they do not have the App's observer
		instrument.Current(ctx).Beside(eventstore.NopObserver{}).ObserveAdmission(eventstore.AdmissionObservation{Err: err})
	}
	return pass, err
}

// decideOrEnqueue returns either a waiter, if the request was queued, or an immediate decision.
func (g *Gate) decideOrEnqueue(ctx context.Context, r Request) (*waiter, decision) {
	deadline, _ := ctx.Deadline()
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	if err := ctx.Err(); err != nil {
		g.counters.cancelled++
		return nil, g.withLoad(decision{err: err})
	}
	if r.Class == Operator {
		g.operators++
		g.counters.admitted++
		return nil, g.withLoad(decision{pass: &Pass{gate: g, start: now}})
	}
	g.dispatch(now)
	if g.missesDeadline(now, deadline) {
		return nil, g.reject(now, Stale)
	}
	if g.waiting == 0 {
		if permit, ok := g.limiter.tryAcquire(); ok {
			return nil, g.admit(now, permit)
		}
	}
	if g.waiting >= g.cfg.Queue {
		if reason := g.makeRoom(now, r); reason != "" {
			return nil, g.reject(now, reason)
		}
	}
	w := &waiter{
		class: r.Class, tenant: r.Tenant, enqueuedAt: now, expiresAt: now.Add(g.cfg.maxWait(r.Class)), deadline: deadline,
		decided: make(chan struct{}),
	}
	g.queues[r.Class.rank()].push(w)
	g.waiting++
	return w, decision{}
}

// report passes a decision to the observer and converts it to the results of Admit. If the observer panics, report
// releases the slot.
func (g *Gate) report(r Request, d decision) (*Pass, error) {
	err := d.err
	if d.reason != "" {
		err = &OverloadedError{Class: r.Class, Reason: d.reason, RetryAfter: jitter(d.retryAfter, g.cfg.Rand())}
	}
	reported := false
	defer func() {
		if !reported && d.pass != nil {
			d.pass.release(false, false)
		}
	}()
	g.cfg.Observer.ObserveAdmission(eventstore.AdmissionObservation{
		Class: r.Class.String(), Tenant: r.Tenant, Waited: d.waited, Queue: d.queueLen, Limit: d.limit, Err: err,
	})
	reported = true
	return d.pass, err
}

// Pass is the concurrency slot of an admitted request. It is safe for concurrent use.
type Pass struct {
	gate   *Gate
	permit permit // nil for class Operator
	start  time.Time
	done   atomic.Bool
}

// Done releases the request's concurrency slot. err is the result of the request. Its duration counts as a latency sample
// unless err matches [context.Canceled], [eventstore.ErrInvalid] or [ErrOverloaded]. Only the first call has an effect.
// Done does nothing on a nil Pass, so it can be deferred before the error of Admit is checked.
//
// Always defer Done. Without it, the slot is silently lost until the process exits.
func (p *Pass) Done(err error) {
	if p == nil {
		return
	}
	p.release(p.permit != nil && isSample(err), errors.Is(err, context.DeadlineExceeded))
}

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
