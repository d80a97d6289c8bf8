package schedule

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// ErrLost says that a firing is not the caller's any more: another process has taken it over, a later slot has replaced it,
// or it has ended. Nothing was written; in a transaction, roll it back. Return it, or any error, from Job.Run.
var ErrLost = errors.New("schedule: the firing was taken over, replaced or has ended")

// Firing is one slot of a job, in the hands of the one who carries it out. Its methods are safe for concurrent use, also with
// other firings. The zero value, for tests of a job, saves and finishes nothing, without an error.
type Firing struct {
	Job string
	// Tenant is empty for a job without tenants.
	Tenant string
	// Slot is the time that the calendar says, in UTC. It is the same in each attempt.
	Slot time.Time
	// Attempt counts from 1 how often the firing was begun, by whatever process.
	Attempt int

	exec *execution
}

// execution is an attempt at a firing.
type execution struct {
	runner *Runner
	job    *worker
	timer  timers.Timer
	key    key
	slot   time.Time

	failures int

	mu       sync.Mutex
	progress []byte
}

// Progress returns what was saved last, in this attempt or an earlier one; nil when nothing was. A transaction of
// [Firing.SaveTx] that was rolled back counts only within the attempt.
func (f Firing) Progress() []byte {
	if f.exec == nil {
		return nil
	}
	f.exec.mu.Lock()
	defer f.exec.mu.Unlock()
	return bytes.Clone(f.exec.progress)
}

// Save records how far the job is, for whoever goes on after this attempt. It commits. The error is [ErrLost] when the
// firing is somebody else's now.
func (f Firing) Save(ctx context.Context, progress []byte) error {
	if f.exec == nil {
		return nil
	}
	err := f.exec.runner.inTx(ctx, func(tx pgx.Tx) error { return f.exec.save(ctx, tx, progress) })
	return f.wrapError("save progress", err)
}

// SaveTx is Save within a transaction on the store's database: progress and what the transaction does commit together, or
// not at all, so that a step that is recorded is not done twice. The caller commits. Nobody takes over the firing before
// the transaction ends, so keep it short.
func (f Firing) SaveTx(ctx context.Context, tx pgx.Tx, progress []byte) error {
	if f.exec == nil {
		return nil
	}
	return f.wrapError("save progress", f.exec.save(ctx, tx, progress))
}

// Finish ends the firing within a transaction on the store's database: what the transaction does has its effect once, for
// this slot, whatever dies. The caller commits, and then returns nil from Job.Run. It is the last call in the transaction;
// [ErrLost] means that it must be rolled back. When the transaction is not committed the firing has not ended: return an
// error to have it tried again.
func (f Firing) Finish(ctx context.Context, tx pgx.Tx) error {
	if f.exec == nil {
		return nil
	}
	return f.wrapError("finish", f.exec.end(ctx, tx, stateDone, "", f.exec.failures))
}

func (f Firing) wrapError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrLost) || timers.Lost(err):
		return fmt.Errorf("schedule: %s of %s for %s: %w", op, displayName(f.Job, f.Tenant), f.Slot.Format(slotLayout), ErrLost)
	}
	return fmt.Errorf("schedule: %s of %s for %s: %w", op, displayName(f.Job, f.Tenant), f.Slot.Format(slotLayout), pgsql.MarkOwn(err))
}

func (e *execution) save(ctx context.Context, tx pgx.Tx, progress []byte) error {
	if progress == nil {
		progress = []byte{}
	}
	if err := e.lockTimer(ctx, tx); err != nil {
		return err
	}
	if err := e.update(ctx, tx, saveSQL, progress); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.progress = bytes.Clone(progress)
	return nil
}

// hold locks the timer, which nobody can claim then.
func (e *execution) lockTimer(ctx context.Context, tx pgx.Tx) error {
	held, err := timers.Held(ctx, tx, e.runner.cfg.Schema, []timers.Timer{e.timer})
	if err == nil && len(held) == 0 {
		err = ErrLost
	}
	return err
}

// update changes the row of the firing, as long as it is this attempt's.
func (e *execution) update(ctx context.Context, tx pgx.Tx, sql string, args ...any) error {
	tag, err := tx.Exec(ctx, e.runner.sql(sql), append([]any{e.key.job, e.key.tenant, e.slot, e.timer.Token}, args...)...)
	if err == nil && tag.RowsAffected() == 0 {
		err = ErrLost
	}
	return err
}

// end removes the timer and writes down how it ended. A later slot that had to wait is looked at as soon as tx commits.
func (e *execution) end(ctx context.Context, tx pgx.Tx, state, text string, failures int) error {
	if err := e.lockTimer(ctx, tx); err != nil {
		return err
	}
	now := e.runner.cfg.now()
	if err := e.update(ctx, tx, endSQL, state, text, failures, now); err != nil {
		return err
	}
	b := &pgx.Batch{}
	timers.Finish(b, e.runner.cfg.Schema, []timers.Timer{e.timer})
	if err := send(ctx, tx, b); err != nil {
		return err
	}
	var next time.Time
	switch err := tx.QueryRow(ctx, e.runner.sql(blockedSlotSQL), e.key.job, e.key.tenant, now).Scan(&next); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	b = &pgx.Batch{}
	timers.Set(b, e.runner.cfg.Schema, now, []timers.Setting{tickTimer(e.key.job, e.key.tenant, next)})
	return send(ctx, tx, b)
}

const (
	saveSQL = `
UPDATE {schema}.schedule_firings SET progress = $5
 WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND state = 'running'`

	endSQL = `
UPDATE {schema}.schedule_firings SET state = $5, error = $6, failures = $7, ended_at = coalesce($8::timestamptz, clock_timestamp())
 WHERE job = $1 AND tenant = $2 AND slot = $3 AND token = $4 AND state = 'running'`

	blockedSlotSQL = `
SELECT next_slot FROM {schema}.schedules
 WHERE job = $1 AND tenant = $2 AND overlap = 'forbid' AND next_slot <= coalesce($3::timestamptz, clock_timestamp())`
)
