package runtime

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// TimerWorkers limits the concurrent timer transactions of one saga in a process.
const TimerWorkers = 2

func (sg *Saga) newTimers() (*timers.Runner, error) {
	return timers.NewRunner(timers.Config{
		Schema: sg.Store.Schema, Queue: store.TimerQueue(sg.name), Lease: sg.cfg.Lease, Batch: min(sg.cfg.BatchSize, 1000),
		Workers: TimerWorkers, Retry: sg.policy, Clock: sg.cfg.Clock, Logger: sg.log, Probe: sg.cfg.Probe,
		Timeout: max(sg.cfg.Timeout, sg.cfg.Lease),
		Poll:    min(sg.cfg.Poll, sg.cfg.Lease/4), // a timer that is claimed early must fire within its lease
	}, sg.fire)
}

func byDueTime(a, b timers.Timer) int { return a.Due.Compare(b.Due) }

// fire fires the timers that [Saga.awaitReady] admits, and releases the others without counting an attempt.
func (sg *Saga) fire(ctx context.Context, due []timers.Timer) error {
	db := sg.pool.Load().Background
	if slices.ContainsFunc(due, func(t timers.Timer) bool { return t.TakenOver }) {
		crash.Watch(sg.pool.Load(), sg.cfg.Lease)
	}
	slices.SortStableFunc(due, byDueTime)
	ready, later, err := sg.awaitReady(ctx, db, due)
	if err == nil && len(ready) > 0 {
		err = sg.fireReady(ctx, ready)
	}
	if err != nil || len(later) == 0 {
		return sg.classifyTimerError(err, len(due) == 1)
	}
	err = sg.timers.Release(ctx, sg.pool.Load().Leases, later)
	sg.timers.Wake()
	if err != nil && len(ready) == 0 {
		return fmt.Errorf("saga: release timers of %q: %w", sg.name, err)
	}
	return nil // timers that were not released are claimed again when their leases expire
}

// parseTimer splits a stored timer name into the instance and the timer's name within it. The ID is zero if the name is
// malformed.
func (sg *Saga) parseTimer(timer timers.Timer) (store.ID, string) {
	if ref, name, ok := flow.ParseTimer(sg.name, timer.Name); ok {
		return store.ID{Key: ref.Key, Run: ref.Run}, name
	}
	return store.ID{}, ""
}

// fireReady fires timers in one transaction. If it fails, the runner retries them one by one.
func (sg *Saga) fireReady(ctx context.Context, due []timers.Timer) error {
	end, err := sg.noteTimers(ctx, due)
	if errors.Is(err, crash.ErrKilled) {
		return sg.exhaustTimer(ctx, due[0], err)
	} else if err != nil {
		return err
	}
	defer end()
	obstacles, err := sg.findObstacles(ctx, due)
	if err != nil {
		return err
	}
	ids := make([]store.ID, len(due))
	for n, timer := range due {
		ids[n], _ = sg.parseTimer(timer)
	}
	t := sg.newTxn()
	err = t.run(ctx, t.beginLocked(ids...), func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
		held, err := timers.LockOwned(ctx, tx, sg.Store.Schema, due)
		if err != nil {
			return err
		}
		t.counts[TimersIgnored] += int64(len(due) - len(held)) // cancelled, set again or claimed by another process
		held = t.holdTimers(b, held, obstacles)
		slices.SortStableFunc(held, byDueTime)
		if err := sg.keepAlive(ctx, tx, func() error { return t.applyTimers(ctx, held) }); err != nil {
			return err
		}
		timers.Finish(b, sg.Store.Schema, held)
		sg.cfg.Probe("fired")
		return t.write(ctx, tx, b)
	})
	if len(due) == 1 && causedByInput(err) && !errors.Is(err, eventstore.ErrNewerVersion) && sg.policy.Exhausted(due[0].Attempts+1) {
		return sg.exhaustTimer(ctx, due[0], err)
	}
	return err
}

func (t *txn) applyTimers(ctx context.Context, due []timers.Timer) error {
	for n, timer := range due {
		id, name := t.parseTimer(timer)
		inst := t.instances[id]
		if inst == nil || inst.ended() || inst.replacedTimer(name) {
			t.counts[TimersIgnored]++
			continue
		}
		if err := t.react(ctx, inst, input{Input: flow.Input{Timer: name, Due: timer.Due}, index: n, timerPayload: timer.Payload}); err != nil {
			return reactionError{err}
		}
		t.counts[TimersFired]++
	}
	return nil
}

// classifyTimerError tells the runner whether a failure counts as an attempt. It does not count if the database is
// unavailable or slow. alone is true for a batch of one timer; a larger batch that timed out is retried one timer at a
// time.
func (sg *Saga) classifyTimerError(err error, alone bool) error {
	switch {
	case alone && errors.Is(err, eventstore.ErrNewerVersion): // leave the timer to a process with newer code
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	case causedByInput(err):
		return timers.MarkFailed(err)
	case err == nil, timers.IsLost(err):
		return err
	case service.Aborted(err), service.Marked(err), alone && errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	}
	return err
}

// exhaustTimer suspends a timer that has used up its attempts, until an operator retries. It marks the instance as
// stuck, unless it already is.
func (sg *Saga) exhaustTimer(ctx context.Context, timer timers.Timer, cause error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) { // the reaction used up the context's time
		var cancel context.CancelFunc
		ctx, cancel = sg.pool.Load().Latency.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
	}
	id, name := sg.parseTimer(timer)
	var stuck flow.Stuck
	t := sg.newTxn()
	err := t.run(ctx, t.beginLocked(id), func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
		if held, err := timers.LockOwned(ctx, tx, sg.Store.Schema, []timers.Timer{timer}); err != nil || len(held) == 0 {
			return err
		}
		t.counts[TimersFailed]++
		timers.Retry(b, sg.Store.Schema, sg.Store.Now(), []timers.Failure{{Timer: timer, After: timers.Never, Err: cause}})
		stuck = flow.Cause{Code: flow.TimerFailed, Timer: name}.Failure(timer.Attempts+1, cause, t.Now)
		if inst := t.instances[id]; inst != nil && inst.machine != nil {
			if inst.Header.Stuck.Reason == "" {
				t.setStuck(inst, stuck)
			}
			sg.Store.Annotate(b, inst.Row, flow.Entry{Kind: "stuck", Text: stuck.Text})
		}
		return nil
	})
	if err == nil && t.counts[TimersFailed] > 0 {
		sg.log.Error("a timer has used up its attempts and its instance is stuck: fix the cause and run `daybook saga retry`", "key", id.Key, "run", id.Run, "error", stuck.Text)
	}
	return err
}
