package scheduler

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/schedule"
)

// The stored states of a firing. SQL also sets "retrying" and "replaced".
const (
	stateWaiting = "waiting"
	stateRunning = "running"
	stateDone    = "done"
	stateFailed  = "failed"
	stateMissed  = "missed"
)

// execute makes one attempt at a firing, and stores the job's result. If it returns an error, such as a database
// failure, the firing stays open and the timer runner retries or releases it.
func (r *Runner) execute(ctx context.Context, w *worker, t timers.Timer) error {
	tenant, slot, err := jobtimer.ParseFiringName(t.Name)
	if err != nil {
		return err
	}
	e := &execution{runner: r, job: w, timer: t, key: key{w.Name, tenant}, slot: slot}
	conns := r.conns.Load()
	// After repeated crashes the firing runs apart from other suspects, so that their crashes do not use up its attempts.
	// Job.Attempts decides when it has failed, so the verdict is ignored.
	if t.TakenOver {
		notes := crash.Notes{Pool: conns, Ref: registry.Ref{Store: r.cfg.Schema, Name: t.Queue}, Lease: r.cfg.Lease, Log: r.cfg.Logger}
		if end, err := notes.Begin(ctx, t.ID); err == nil {
			defer end()
		}
	}
	beginCtx, cancelBegin := conns.Latency.WithTimeout(ctx, r.cfg.beginTimeout)
	attempt, err := e.begin(beginCtx)
	cancelBegin()
	if err != nil || attempt == 0 {
		return timeoutAsOutage(err)
	}
	r.cfg.probe(probeBegun)
	timeoutCtx, cancelTimeout := context.WithTimeout(ctx, w.Timeout)
	defer cancelTimeout()
	jobCtx, cancel := context.WithCancelCause(timeoutCtx)
	defer cancel(nil)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		e.watchOwnership(jobCtx, cancel)
	}()
	call := w.window.Start(time.Now())
	firing := schedule.Firing{Job: w.Name, Tenant: tenant, Slot: slot, Attempt: attempt}
	*inner.Of(&firing) = e
	jobErr := e.callJob(tenancy.AsWorker(jobCtx, t.Tenant), firing)
	w.window.Finish(call, time.Now(), jobErr != nil)
	cause := context.Cause(jobCtx)
	e.expired = timeoutCtx.Err() != nil
	cancel(nil)
	<-watched
	r.cfg.probe(probeRan)
	// Store the result even if ctx has expired.
	writeCtx, cancelWrite := conns.Latency.WithTimeout(context.WithoutCancel(ctx), r.cfg.Lease/2)
	defer cancelWrite()
	switch {
	case errors.Is(cause, schedule.ErrLost):
		err = e.startReplacement(writeCtx)
	case jobErr == nil:
		e.countAttempt(nil)
		err = e.retryWrite(writeCtx, func() error {
			return r.inTx(writeCtx, func(tx pgx.Tx) error { return e.end(writeCtx, tx, stateDone, "", e.failures) })
		})
		if err == nil {
			e.count(stateDone, nil)
		}
	case (*r.runCtx.Load()).Err() != nil:
		return jobErr // the timer runner releases the firing; see queueInterrupted
	default:
		if e.expired && errors.Is(jobErr, context.DeadlineExceeded) {
			jobErr = fmt.Errorf("the attempt exceeded its Timeout of %v: %w", w.Timeout, jobErr)
		}
		e.countAttempt(jobErr)
		err = e.handleFailure(writeCtx, conns, jobErr)
	}
	if isLost(err) { // includes a job that called Finish itself
		e.countIfEnded(writeCtx, jobErr)
		err = nil
	}
	if err == nil {
		r.cfg.probe(probeEnded)
		r.ticks.Wake()
	}
	return timeoutAsOutage(err)
}

// timeoutAsOutage marks a database timeout as an outage, so that the timer runner keeps the timer and waits. If the
// runner released the timer instead, the next attempt would count the running firing as a crash.
func timeoutAsOutage(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return outage.Mark(err)
	}
	return err
}

// handleFailure records a failed attempt, unless an outage of the store's database caused it. In that case it returns
// an outage error, and the timer runner calls the job again without counting a failure.
func (e *execution) handleFailure(ctx context.Context, conns *service.Pool, jobErr error) error {
	if tenancy.IsPaused(jobErr) {
		if parked, err := e.park(ctx); parked || err != nil {
			return err
		}
	}
	if conns.ConfirmOutage(ctx, jobErr) {
		return outage.Mark(jobErr)
	}
	jobErr = conns.Attribute(jobErr)
	if pgsql.IsOutage(jobErr) { // write only once: if that fails too, the job's error came from the same database
		return e.recordFailure(ctx, jobErr)
	}
	return e.retryWrite(ctx, func() error { return e.recordFailure(ctx, jobErr) })
}

// maxWaitDelay is the longest time between two runs of a firing that waits for another tenant or store.
const maxWaitDelay = 10 * time.Second

// maxPauses limits the pauses of bus.RetryAfter that use no attempt, because a provider may ask for them without end.
const maxPauses = 100

// park makes the firing wait without using an attempt, if its tenant is paused.
func (e *execution) park(ctx context.Context) (parked bool, err error) {
	err = e.runner.inTx(ctx, func(tx pgx.Tx) error {
		rest, err := timers.Park(ctx, tx, e.runner.cfg.Schema, false, []timers.Timer{e.timer})
		if parked = len(rest) == 0; err != nil || !parked {
			return err
		}
		return e.update(ctx, tx, interruptSQL)
	})
	return parked, err
}

// begin records the start of an attempt and returns its number. It returns 0 if the job must not run, because the
// firing has ended, is lost, is too late or has no attempts left.
func (e *execution) begin(ctx context.Context) (attempt int, err error) {
	var crashReason string
	err = e.runner.inTx(ctx, func(tx pgx.Tx) error {
		attempt, crashReason = 0, ""
		if err := e.lockTimer(ctx, tx); err != nil {
			return err
		}
		var state string
		var token int64
		var owner string
		var s scheduleRow
		var now time.Time
		var requested bool // by an operator
		err := tx.QueryRow(ctx, e.runner.sql(firingSQL), e.key.job, e.key.tenant, e.slot, e.runner.cfg.now()).
			Scan(&state, &attempt, &e.failures, &token, &owner, &e.progress, &s.missed, &s.tooLate, &now, &requested)
		if errors.Is(err, pgx.ErrNoRows) { // the firing has ended, or was deleted manually
			attempt = 0
			return e.finishTimer(ctx, tx)
		} else if err != nil {
			return err
		}
		if len(e.progress) == 0 {
			e.progress = nil
		}
		if state == stateRunning && (token != e.timer.Token || owner != e.runner.owner) && !e.job.firings.ExpiredInOutage(e.timer) {
			e.failures++ // the previous attempt's process crashed or froze
		}
		attempt++
		tooOld := attempt == 1 && !requested && s.isTooLate(now.Sub(e.slot))
		exhausted := e.failures > 0 && e.job.policy.Exhausted(e.failures)
		number := attempt
		if tooOld || exhausted {
			number, attempt = attempt-1, 0
		}
		_, err = tx.Exec(ctx, e.runner.sql(beginSQL), e.key.job, e.key.tenant, e.slot, number, e.failures, e.timer.Token, e.runner.owner, now)
		if err != nil {
			return err
		}
		if tooOld {
			return e.end(ctx, tx, stateMissed, tooLateReason(now.Sub(e.slot)), 0)
		}
		if exhausted {
			crashReason = fmt.Sprintf("the process crashed or lost its lease during attempt %d; %d of %d attempts failed", number, e.failures, e.job.policy.WithDefaults().Attempts)
			return e.end(ctx, tx, stateFailed, crashReason, e.failures)
		}
		return nil
	})
	if isLost(err) {
		return 0, nil
	}
	if err == nil && attempt == 0 {
		e.runner.ticks.Wake()
	}
	if err == nil && crashReason != "" {
		e.runner.cfg.Logger.Error("scheduled job failed and has no attempts left", "job", e.key.job, "tenant", e.key.tenant, "slot", e.slot, "error", crashReason)
		e.count(stateFailed, errors.New(crashReason))
	}
	return attempt, err
}

// watchOwnership cancels the job's context with ErrLost when the firing is taken over or replaced.
func (e *execution) watchOwnership(ctx context.Context, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, e.runner.cfg.Poll) {
		var owned bool
		err := e.runner.workPool.Load().QueryRow(ctx, e.runner.sql(isOwnedSQL), e.key.job, e.key.tenant, e.slot, e.timer.Token).Scan(&owned)
		if err == nil && !owned {
			cancel(schedule.ErrLost)
			return
		}
	}
}

// callJob calls Job.Run in a trace span, and converts a panic into an error.
func (e *execution) callJob(ctx context.Context, f schedule.Firing) (err error) {
	ctx, span := instrument.From(ctx).StartJob(ctx, f.Job, f.Attempt)
	defer span.End(&err)
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("the job %w: %s", instrument.ErrPanic, safetext.DescribePanic(value))
			e.runner.cfg.Logger.Error("scheduled job panicked", "job", f.Job, "tenant", f.Tenant, "slot", f.Slot, "panic", safetext.DescribePanic(value), "stack", safetext.PanicStack())
		}
	}()
	// An attempt resumes from the saved progress, so it repeats only the writes that followed that progress.
	identity := func() string {
		return fmt.Sprintf("job %q %q %d %x", f.Job, f.Tenant, f.Slot.Unix(), sha256.Sum256(f.Progress()))
	}
	return e.job.Run(keydetail.WithAttempt(ctx, keydetail.NewAttempt(f.Job, e.runner.cfg.Logger, identity)), f)
}

// retryWrite retries the write of an attempt's result, so that a brief outage does not make the job run again.
func (e *execution) retryWrite(ctx context.Context, write func() error) error {
	var delay backoff.Exponential
	for {
		err := write()
		if err == nil || isLost(err) || (*e.runner.runCtx.Load()).Err() != nil || !delay.Sleep(ctx) {
			return err
		}
	}
}

// recordFailure stores a failed attempt. It schedules a retry, or ends the firing if no attempts are left.
func (e *execution) recordFailure(ctx context.Context, jobErr error) error {
	text := retry.StorableText(jobErr.Error())
	failures := e.failures + 1
	delay := e.job.policy.Delay(failures, nil)
	if pause, ok := errors.AsType[*sentinel.RetryAfter](jobErr); ok {
		delay = pause.Delay
		if e.job.Attempts == 0 && e.timer.Attempts < maxPauses {
			failures = e.failures
		}
	}
	if tenancy.EndsUnattended(jobErr) {
		failures = e.failures
		delay = min(e.job.policy.Delay(max(failures+1, e.timer.Attempts), nil), maxWaitDelay)
	} else if e.job.policy.Exhausted(failures) {
		err := e.runner.inTx(ctx, func(tx pgx.Tx) error {
			return e.end(ctx, tx, stateFailed, text, failures)
		})
		if err == nil {
			e.runner.cfg.Logger.Error("scheduled job failed and has no attempts left", "job", e.key.job, "tenant", e.key.tenant, "slot", e.slot, "failures", failures, "error", text)
			e.count(stateFailed, jobErr)
		}
		return err
	}
	err := e.runner.inTx(ctx, func(tx pgx.Tx) error {
		if err := e.lockTimer(ctx, tx); err != nil {
			return err
		}
		if err := e.update(ctx, tx, retrySQL, text, failures); err != nil {
			return err
		}
		b := &pgx.Batch{}
		timers.Retry(b, e.runner.cfg.Schema, e.runner.cfg.now(), []timers.Failure{{Timer: e.timer, After: delay, Err: jobErr}})
		return tx.SendBatch(ctx, b).Close()
	})
	if err == nil && delay < 2*e.runner.cfg.Poll {
		e.job.firings.Wake()
	}
	return err
}

// queueInterrupted resets the firings whose jobs a shutdown has interrupted, so that their next attempt counts no failure.
// It waits for a job's transaction that is still rolling back, because the release would skip the locked timer.
func (r *Runner) queueInterrupted(b *pgx.Batch, job string, released []timers.Timer) {
	for _, t := range released {
		if tenant, slot, err := jobtimer.ParseFiringName(t.Name); err == nil {
			b.Queue(r.sql(interruptSQL), job, tenant, slot, t.Token)
		}
	}
}

// startReplacement starts the firing that replaced this one, without waiting for the rest of jobtimer.ReplaceGrace.
func (e *execution) startReplacement(ctx context.Context) error {
	err := e.runner.inTx(ctx, func(tx pgx.Tx) error {
		var slot time.Time
		if err := tx.QueryRow(ctx, e.runner.sql(replacementSQL), e.key.job, e.key.tenant, e.slot).Scan(&slot); err != nil {
			return err
		}
		if err := e.runner.setTimers(ctx, tx, e.runner.cfg.now(), jobtimer.Firing(e.key.job, e.key.tenant, slot)); err != nil {
			return err
		}
		// The timer is now locked, so the firing cannot start. Roll back if it has started already.
		var stillWaiting bool
		if err := tx.QueryRow(ctx, e.runner.sql(isWaitingSQL), e.key.job, e.key.tenant, slot).Scan(&stillWaiting); err != nil {
			return err
		}
		if !stillWaiting {
			return pgx.ErrNoRows
		}
		return nil
	})
	if err == nil {
		e.job.firings.Wake()
	} else if errors.Is(err, pgx.ErrNoRows) {
		err = nil
	}
	return err
}

const (
	firingSQL = `
SELECT f.state, f.attempt, f.failures, f.token, f.owner, f.progress, coalesce(s.missed, 'once'), coalesce(s.too_late, '0'), coalesce($4::timestamptz, clock_timestamp()),
       f.requested_at IS NOT NULL
  FROM {schema}.schedule_firings f LEFT JOIN {schema}.schedules s ON s.job = f.job AND s.tenant = f.tenant
 WHERE f.job = $1 AND f.tenant = $2 AND f.slot = $3 AND f.ended_at IS NULL FOR UPDATE OF f`

	beginSQL = `
UPDATE {schema}.schedule_firings SET state = 'running', attempt = $4, failures = $5, token = $6, owner = $7, started_at = CASE WHEN $4::int > 0 THEN coalesce(started_at, $8) END
 WHERE job = $1 AND tenant = $2 AND slot = $3`

	isOwnedSQL = `SELECT EXISTS (SELECT FROM {schema}.schedule_firings
 WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND (state = 'running' OR state = 'done'))`

	retrySQL = `
UPDATE {schema}.schedule_firings SET state = 'retrying', error = $5, failures = $6
 WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND state = 'running'`

	interruptSQL = `
UPDATE {schema}.schedule_firings SET state = 'waiting'
 WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND state = 'running'`

	replacementSQL = `
SELECT slot FROM {schema}.schedule_firings
 WHERE job = $1 AND tenant = $2 AND slot > $3 AND state = 'waiting' AND attempt = 0 AND ended_at IS NULL ORDER BY slot LIMIT 1`

	isWaitingSQL = `SELECT state = 'waiting' FROM {schema}.schedule_firings WHERE job = $1 AND tenant = $2 AND slot = $3 FOR UPDATE`
)
