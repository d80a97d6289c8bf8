// Package idle waits until a program's workers have nothing left to do, in whichever process they run.
//
// It is apart from package progress, which the workers import.
package idle

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/scheduler"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// Workload says which work belongs to a program, and where its progress is read.
type Workload struct {
	Program *wiring.Program
	Store   *pgstore.Store
	Schema  string
	// Pool is the application's. Background is for the short queries of each poll, and may be the same.
	Pool, Background *pgxpool.Pool
	Latency          *pgsql.Latency
	DeadLetters      deadletter.Config
	Tags             tagadmin.Admin

	// These workers need not run in this process. Each is nil if nothing is registered for it.
	Sagas      *sagamanager.Manager
	Dispatcher *dispatch.Dispatcher
	Schedules  *scheduler.Runner
}

// Open returns a connected Workload. A wait calls it for each poll, and so ends when the program has stopped.
type Open func(context.Context) (*Workload, error)

// Wait implements App.WaitIdle. sagaClock is nil unless the sagas run by a test's clock.
func Wait(ctx context.Context, open Open, sagaClock func() time.Time) error {
	return wait(ctx, open, failedTimerWork(sagaClock))
}

// timerCheck returns the timers' work that a wait includes, beyond the due timers of sagas.
type timerCheck func(context.Context, *Workload) (progress.Work, error)

func wait(ctx context.Context, open Open, timerWork timerCheck) error {
	ctx = tenancy.Replace(ctx, "") // the wait covers all tenants, also on a shard that does not serve the caller's
	poll := backoff.Exponential{Min: 4 * time.Millisecond, Max: 100 * time.Millisecond}
	load, err := open(ctx)
	if err == nil {
		err = load.retrySwitches(ctx)
	}
	if err != nil && ctx.Err() == nil {
		return err
	}
	var last progress.Work
	var asker demand.Asker
	for {
		var pending progress.Work
		current, err := open(ctx)
		if err == nil {
			load = current
			pending, err = load.pendingWork(ctx, &asker, timerWork)
		}
		if err == nil && pending == noWork {
			return nil
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
		last = cmp.Or(pending, last)
		if !poll.Sleep(ctx) {
			break
		}
	}
	if last == noWork {
		return fmt.Errorf("daybook: not idle: the database has not answered: %w", ctx.Err())
	}
	return fmt.Errorf("daybook: not idle: %s: %w", load.explainPending(ctx, last), ctx.Err())
}
