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
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// ErrLost means that the caller no longer owns a firing: another process has taken it over, a later slot has replaced
// it, or it has ended. The call wrote nothing. Roll back any open transaction, and return an error from Job.Run.
var ErrLost = errors.New("schedule: the firing was taken over, replaced or has ended")

// Firing is the execution of one slot, as passed to Job.Run. Its methods are safe for concurrent use. To test a job,
// construct a Firing yourself; its methods then do nothing and return nil.
type Firing struct {
	Job string
	// Tenant is empty for a job without tenants.
	Tenant string
	// Slot is the scheduled time, in UTC. It is the same in every attempt.
	Slot time.Time
	// Attempt is the number of this attempt, counted from 1 across all processes.
	Attempt int

	exec *execution
}

// execution is one attempt at a firing.
type execution struct {
	runner *Runner
	job    *worker
	timer  timers.Timer
	key    key
	slot   time.Time

	failures int
	expired  bool // the attempt has exceeded Job.Timeout

	mu       sync.Mutex
	progress []byte
}

// Progress returns the last saved progress of this attempt or an earlier one, or nil if there is none. If a transaction
// of [Firing.SaveTx] rolls back, this attempt still sees its progress, but later attempts do not.
func (f Firing) Progress() []byte {
	if f.exec == nil {
		return nil
	}
	f.exec.mu.Lock()
	defer f.exec.mu.Unlock()
	return bytes.Clone(f.exec.progress)
}

// Save commits the job's progress, so that a later attempt can resume from it. It returns an error that wraps [ErrLost]
// if the caller no longer owns the firing.
func (f Firing) Save(ctx context.Context, progress []byte) error {
	if f.exec == nil {
		return nil
	}
	err := f.exec.runner.inTx(ctx, func(tx pgx.Tx) error { return f.exec.save(ctx, tx, progress) })
	return f.wrapError("save progress", err)
}

// SaveTx is like [Firing.Save], but writes in tx, a transaction on the store's database. The progress commits
// atomically with the transaction's other writes, so a recorded step is never repeated. The caller commits tx. Keep it
// short, because the firing cannot be taken over until it ends.
func (f Firing) SaveTx(ctx context.Context, tx pgx.Tx, progress []byte) error {
	if f.exec == nil {
		return nil
	}
	return f.wrapError("save progress", f.exec.save(ctx, tx, progress))
}

// Finish marks the firing as done in tx, a transaction on the store's database. The transaction's writes then take
// effect exactly once for this slot, even after a crash.
//
// Call Finish last in the transaction, commit, and return nil from Job.Run. If Finish returns [ErrLost], roll back. If
// the transaction does not commit, the firing is not finished; return an error to have it retried.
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
	case isLost(err):
		err = ErrLost
	default:
		err = pgsql.MarkOwn(err)
	}
	return fmt.Errorf("schedule: %s of %s for %s: %w", op, jobtimer.Title(f.Job, f.Tenant), f.Slot.Format(jobtimer.SlotLayout), err)
}

func isLost(err error) bool { return errors.Is(err, ErrLost) || timers.IsLost(err) }

func (e *execution) save(ctx context.Context, tx pgx.Tx, progress []byte) error {
	progress = pgsql.NotNull(progress)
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

// lockTimer locks the firing's timer, which prevents a takeover until tx ends.
func (e *execution) lockTimer(ctx context.Context, tx pgx.Tx) error {
	held, err := timers.LockOwned(ctx, tx, e.runner.cfg.Schema, []timers.Timer{e.timer})
	if err == nil && len(held) == 0 {
		err = ErrLost
	}
	return err
}

func (e *execution) finishTimer(ctx context.Context, tx pgx.Tx) error {
	b := &pgx.Batch{}
	timers.Finish(b, e.runner.cfg.Schema, []timers.Timer{e.timer})
	return tx.SendBatch(ctx, b).Close()
}

// update runs sql on the firing's row. It returns ErrLost if this attempt no longer owns the row.
func (e *execution) update(ctx context.Context, tx pgx.Tx, sql string, args ...any) error {
	tag, err := tx.Exec(ctx, e.runner.sql(sql), append([]any{e.key.job, e.key.tenant, e.slot, e.timer.Token}, args...)...)
	if err == nil && tag.RowsAffected() == 0 {
		err = ErrLost
	}
	return err
}

// end deletes the firing's timer and stores its final state. If a later slot was waiting for this firing, end makes the
// schedule's tick due at once.
func (e *execution) end(ctx context.Context, tx pgx.Tx, state, text string, failures int) error {
	if err := e.lockTimer(ctx, tx); err != nil {
		return err
	}
	now := e.runner.cfg.now()
	if err := e.update(ctx, tx, endSQL, state, text, failures, now); err != nil {
		return err
	}
	if err := e.finishTimer(ctx, tx); err != nil {
		return err
	}
	var next time.Time
	switch err := tx.QueryRow(ctx, e.runner.sql(blockedSlotSQL), e.key.job, e.key.tenant, now).Scan(&next); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return err
	}
	return e.runner.setTimers(ctx, tx, now, tickTimer(e.key, next))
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
