package timers

import (
	"container/heap"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// maxHung is the number of hung calls that do not count toward Config.Workers.
	maxHung = 16
	// hangGrace is how long a call may run after its context ends before it counts as hung.
	hangGrace = time.Second
)

// call is one call of the handler.
type call struct {
	session   *session
	entries   []*entry
	began     time.Time
	hung      bool
	abandoned bool // its timers were released, so its result is ignored
}

func timersOf(entries []*entry) []Timer {
	list := make([]Timer, len(entries))
	for i, e := range entries {
		list[i] = e.Timer
	}
	return list
}

func (c *call) names() []string {
	list := make([]string, len(c.entries))
	for i, e := range c.entries {
		list[i] = e.Name
	}
	return list
}

// startCall calls the handler in a new goroutine. The caller holds r.mu.
func (r *Runner) startCall(group []*entry) {
	c := &call{session: r.session, entries: group, began: time.Now()}
	r.calls[c] = struct{}{}
	go func() {
		result := make(chan error, 1)
		err := r.guard.Call(c.session.workCtx, c, c.session.latency.Extend(r.cfg.Timeout), func(ctx context.Context) (err error) {
			err = service.ErrAbandoned // the result of an abandoned call that panics
			defer func() { result <- err }()
			due, err := Park(ctx, c.session.claims, r.cfg.Schema, r.cfg.ActiveOnly, timersOf(c.entries))
			if err != nil {
				return fmt.Errorf("%w: %w", eventstore.ErrBusy, err) // not the timers' fault
			} else if len(due) == 0 {
				return nil
			}
			return r.handle(ctx, due)
		})
		if p, ok := errors.AsType[*service.PanicError](err); ok {
			r.log.Error("timer handler panicked", "panic", p.Kind, "stack", p.Stack)
			err = fmt.Errorf("timers: %w", err)
		} else if errors.Is(err, service.ErrAbandoned) {
			r.markHung(c)
			err = <-result
		}
		if err == nil {
			r.cfg.Probe(ProbeHandled)
		}
		r.finishCall(c, err)
	}()
}

func (r *Runner) markHung(c *call) {
	r.mu.Lock()
	if c.abandoned || c.session.workCtx.Err() != nil {
		r.mu.Unlock()
		return
	}
	several := len(c.entries) > 1
	c.hung = true
	if several { // retry the timers one by one, to find the one that hangs
		c.abandoned = true
		r.untrack(len(c.entries))
	}
	backoff.Wake(r.wakeDispatch)
	r.mu.Unlock()
	r.log.Error("timer handler ignores cancellation; find out why it blocks, or restart the process", "timers", formatNames(c.names()), "since", c.began)
	if several {
		r.retryLater(c, errHung, 0)
	}
}

var errHung = errors.New("the handler did not return")

// finishCall records the result of a call, and drops, requeues or retries its timers.
func (r *Runner) finishCall(c *call, err error) {
	failed := false
	r.mu.Lock()
	now := r.now()
	switch {
	case c.abandoned: // its timers were already released
	case err == nil:
		r.status.Fired += int64(len(c.entries))
		r.failures.Succeed()
		r.untrack(len(c.entries))
	case c.session.ctx.Err() != nil:
		r.requeue(c.entries...) // the shutdown releases them
	case isOutage(err):
		r.failures.Fail(err, report.HandlerError)
		if r.logLimit.allow(time.Now()) {
			r.log.Warn("due timers are waiting for the database", "timers", formatNames(c.names()), "error", err.Error())
		}
		for _, e := range c.entries {
			delay := e.outage.Next()
			e.fireAt = now.Add(delay)
			e.resumeAt = time.Now().Add(delay)
		}
		r.requeue(c.entries...)
	case len(c.entries) > 1:
		for _, e := range c.entries {
			e.alone = true
		}
		r.requeue(c.entries...)
	case IsLost(err):
		r.status.Lost++
		r.untrack(1)
	default:
		r.status.Failed++
		failed = true
		// Other failures belong to the timer, which stores them.
		if cause, _ := report.Classify(err, report.HandlerError); cause == report.MissingPrivilege || cause == report.MissingObject {
			r.failures.Fail(err, cause)
		}
	}
	r.mu.Unlock()
	if failed {
		attempts := c.entries[0].Attempts + 1
		if r.logLimit.allow(time.Now()) {
			r.log.Warn("timer failed; it will be retried", "timer", c.entries[0].Name, "attempts", attempts, "error", err.Error())
		}
		r.retryLater(c, err, r.cfg.Retry.Delay(attempts, nil))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if failed && !c.abandoned {
		r.untrack(1)
	}
	delete(r.calls, c)
	backoff.Wake(r.wakeDispatch)
}

// requeue puts entries back into the heap. The caller holds r.mu.
func (r *Runner) requeue(entries ...*entry) {
	for _, e := range entries {
		heap.Push(&r.held, e)
	}
}

// retryLater releases the timers of a call and counts a failed attempt. If that write fails, the timers are claimed
// again when their leases expire.
func (r *Runner) retryLater(c *call, cause error, after time.Duration) {
	failures := make([]Failure, len(c.entries))
	for i, e := range c.entries {
		failures[i] = Failure{Timer: e.Timer, After: after, Err: cause}
	}
	ctx, cancel := c.session.latency.WithTimeout(c.session.workCtx, r.cfg.Lease/3)
	defer cancel()
	b := &pgx.Batch{}
	b.Queue(forceIndexSQL)
	Retry(b, r.cfg.Schema, r.sqlNow(), failures)
	if err := r.sendBetweenRenewals(ctx, c.session.leases, b); err != nil {
		r.recordDBError(c.session, err)
		return
	}
	if after < r.cfg.Ahead {
		r.Wake()
	}
}

// MarkFailed marks err as an error of user code. It counts as an attempt even if it looks like a database outage.
func MarkFailed(err error) error { return failedError{err} }

type failedError struct{ error }

func (e failedError) Unwrap() error { return e.error }

// isOutage reports whether err means that the database is unreachable or busy. Such an error is not the timer's fault,
// so it uses no attempt.
func isOutage(err error) bool {
	_, failed := errors.AsType[failedError](err)
	return !failed && service.Postpones(err)
}
