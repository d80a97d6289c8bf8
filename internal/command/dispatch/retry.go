package dispatch

import (
	"cmp"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// The delay before a retry under Config.RetryFor doubles between these limits.
	minRetryDelay, maxRetryDelay = 250 * time.Millisecond, 30 * time.Second
	// maxHold limits the retries under a step's policy, because the removal of idempotency keys waits for the command.
	// The saga continues with the attempts that are left.
	maxHold = time.Hour
	// A provider may ask for pauses without end. They use no retries for maxPausing after the first failure, and at most
	// maxPauses of them use no attempt.
	maxPausing = 24 * time.Hour
	maxPauses  = 100
)

// errWaits is the error of a command that gives up its worker until its next attempt is due and its limit admits it.
var errWaits = errors.New("commands: the command waits for its next attempt")

// retryState describes the failed attempts of a command. Its times are those of the [retryClock].
type retryState struct {
	failures   int
	since, due time.Time     // the first failure and the next attempt
	reason     string        // the latest error
	spent      time.Duration // of Config.Timeout, if the attempts share it
	usedUp     bool          // the command fails when it is due, without another attempt
	pauses     int           // the failures that asked for a pause, and used no attempt
	paused     time.Duration // the requested pauses that do not count as time for retries
}

// excusePause exempts the latest failure, and the pause that it has asked for, from the retries. It reports whether the
// failure has used no attempt.
func (r *retryState) excusePause(now time.Time, delay time.Duration) bool {
	if delay <= 0 || now.Sub(r.since) >= maxPausing {
		return false
	}
	r.paused += delay
	if r.pauses >= maxPauses {
		return false
	}
	r.pauses++
	return true
}

// timeUsed returns how much of the time for retries is used up at t.
func (r *retryState) timeUsed(t time.Time) time.Duration { return t.Sub(r.since) - r.paused }

// verdict is the consequence of a failed attempt.
type verdict int

const (
	giveUp       verdict = iota
	retryAtOnce          // on the same worker
	retryShortly         // on the same worker, after a short delay
	retryLater           // at retryState.due, on any worker
)

// outlastsOutages reports whether a step's policy or Config.RetryFor applies to e. Each attempt then has its own timeout.
func (d *Dispatcher) outlastsOutages(e *entry) bool {
	return e.policy.Attempts != 0 || d.cfg.RetryFor > 0
}

// judgeFailure records a failed attempt in e.retry, and decides what follows. late means that the attempt began after
// the command's deadline, so it only tried to store the expiry. restricted means that its lane admits no retry now.
func (d *Dispatcher) judgeFailure(e *entry, err error, timedOut, late, restricted bool) verdict {
	r, now := &e.retry, d.clock.now()
	// A call whose step limits its attempts may have reached its provider, so each of them counts.
	if tenancy.EndsUnattended(d.conns.Attribute(err)) && !late && (e.policy.Attempts <= 0 || !inner.Of(d.bus).RouteInfo(e.command.Type).Call) {
		r.failures = max(r.failures, 1) // which makes the wait visible to operators
		r.since = cmp.Or(r.since, now)
		r.due = now.Add(backoff.Jitter(min(max(now.Sub(r.since)/4, minRetryDelay), maxRetryDelay)))
		r.reason = safetext.Truncate(err.Error(), maxReason)
		return retryLater
	}
	requested, hasDelay := errors.AsType[*sentinel.RetryAfter](err)
	hasDelay = hasDelay && !late
	r.failures++
	r.since, r.due, r.reason = cmp.Or(r.since, now), now, safetext.Truncate(err.Error(), maxReason)
	excused := hasDelay && !d.countsEveryCall && e.policy.Attempts <= 0 && r.excusePause(now, requested.Delay)
	attempts := r.failures - r.pauses
	patient := d.outlastsOutages(e) && !late && canHeal(err)
	// The second attempt follows at once and finds a refusal that a middleware hid. After a connection error it waits:
	// a server that is shutting down may still answer the ping. So does that of a call, which stores no refusal.
	atOnce := attempts == 1 && !consumer.IsOutage(err) && !inner.Of(d.bus).RouteInfo(e.command.Type).Call

	usedUp := !excused && attempts >= d.cfg.Attempts
	switch p := e.policy; {
	case !patient:
	case p.Attempts != 0:
		r.due = now.Add(retry.Policy{Base: p.Base, Cap: p.Cap}.Delay(p.Failed+max(attempts, 1), nil))
		usedUp, atOnce = false, false
	default:
		r.due = now.Add(backoff.Jitter(min(minRetryDelay<<min(max(attempts-2, 0), 8), maxRetryDelay)))
		usedUp = usedUp && r.timeUsed(now) >= d.cfg.RetryFor
	}
	if hasDelay {
		r.due = now.Add(requested.Delay)
	}
	stepIsOver := e.policy.Attempts > 0 && r.failures >= e.policy.Attempts
	usedUp = usedUp || stepIsOver || e.policy.Attempts != 0 && r.timeUsed(r.due) > maxHold
	if usedUp && hasDelay && e.fromSaga && !stepIsOver { // the saga may send it again at once, so the pause comes first
		usedUp, r.usedUp = false, true
	}

	switch {
	case usedUp, errors.Is(err, service.ErrAbandoned), timedOut && (!patient || e.budget.hung):
		return giveUp
	case hasDelay, timedOut, patient && !atOnce:
		return retryLater
	case restricted, e.turn.limited && !late: // the attempt needs a turn of its own
		if r.due = now; !atOnce {
			r.due = now.Add(backoff.Nth(max(attempts-1, 1)))
		}
		return retryLater
	case atOnce:
		return retryAtOnce
	}
	return retryShortly
}

// waitForTags postpones a command whose tags are not ready, and returns errWaits. Tagging a long log can take hours, so
// the wait holds no worker and has no limit. All its attempts count as one failure, which makes it visible to operators.
func (d *Dispatcher) waitForTags(e *entry, err error) error {
	now, delay := d.clock.now(), min(max(time.Since(e.event.RecordedAt), minRetryDelay), maxRetryDelay)
	e.retry = retryState{
		failures: max(e.retry.failures, 1), pauses: e.retry.pauses, since: now, due: now.Add(backoff.Jitter(delay)),
		reason: safetext.Truncate(err.Error(), maxReason),
	}
	d.logRetry(e)
	return errWaits
}

// canHeal reports whether err may go away without a change of code.
func canHeal(err error) bool {
	return !errors.As(err, new(*eventstore.DecodeError)) && !errors.As(err, new(*stored.MisreadError)) &&
		!errors.Is(err, eventstore.ErrUnknownType) && !errors.Is(err, eventstore.ErrNewerVersion) && !errors.Is(err, service.ErrGoexit)
}

// isFault reports whether err counts for the circuit breaker and the retry budget. A handler that names a delay sets the
// pace itself, and may only be polling.
func isFault(err error) bool {
	return canHeal(err) && !errors.As(err, new(*sentinel.RetryAfter)) && !tenancy.MustWait(err)
}

// retryClock measures the waits between attempts.
type retryClock struct {
	now       func() time.Time
	simulated bool // a test may advance it at any time
	exact     bool // only a test advances it
}

// inTable returns the clock for the table of waiting commands.
func (c retryClock) inTable() queue.Clock {
	switch {
	case c.exact:
		return queue.Clock{At: c.now()}
	case c.simulated:
		return queue.Clock{Ahead: max(time.Until(c.now()), 0)}
	}
	return queue.Clock{}
}

func newRetryClock(cfg Config) retryClock {
	switch {
	case cfg.RetryClock == nil:
		return retryClock{now: time.Now}
	case cfg.ExactRetryClock:
		return retryClock{now: cfg.RetryClock, simulated: true, exact: true}
	}
	return retryClock{now: retry.NewClock(cfg.RetryClock), simulated: true}
}
