package scheduler

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/jobtimer"
	"github.com/daybook-go/daybook/internal/worker/timers"
	"github.com/daybook-go/daybook/saga/schedule"
)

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

// Progress and the three methods below serve those of [schedule.Firing].
func (e *execution) Progress() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return bytes.Clone(e.progress)
}

func (e *execution) Save(ctx context.Context, progress []byte) error {
	return e.wrapError("save progress", e.runner.inTx(ctx, func(tx pgx.Tx) error { return e.save(ctx, tx, progress) }))
}

func (e *execution) SaveTx(ctx context.Context, tx pgx.Tx, progress []byte) error {
	return e.wrapError("save progress", e.save(ctx, tx, progress))
}

func (e *execution) Finish(ctx context.Context, tx pgx.Tx) error {
	return e.wrapError("finish", e.end(ctx, tx, stateDone, "", e.failures))
}

func (e *execution) wrapError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case isLost(err):
		err = schedule.ErrLost
	default:
		err = pgsql.MarkOwn(err)
	}
	return fmt.Errorf("schedule: %s of %s for %s: %w", op, jobtimer.Title(e.key.job, e.key.tenant), e.slot.Format(jobtimer.SlotLayout), err)
}

func isLost(err error) bool { return errors.Is(err, schedule.ErrLost) || timers.IsLost(err) }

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
		err = schedule.ErrLost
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
		err = schedule.ErrLost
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
