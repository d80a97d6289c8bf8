package idle

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// This file has the waits for timers under a test's clock. It only reads that clock.

// stoppedAfter is how long a test's clock must show the same time to count as stopped.
const stoppedAfter = 2 * time.Second

// upcomingTimer is a row of [timers.UpcomingSQL]. The zero value means that there is none.
type upcomingTimer struct {
	queue, name string
	attempts    int
	failure     string
	at          time.Time
}

func (t upcomingTimer) String() string {
	text := fmt.Sprintf("timer %q of %q", t.name, t.queue)
	if t.attempts > 0 {
		text += ", which has failed: " + t.failure
	}
	return text
}

var (
	nextTimerSQL   = `SELECT * FROM (` + timers.UpcomingSQL + `) t ORDER BY t.next_at LIMIT 1`
	failedTimerSQL = `SELECT * FROM (` + timers.UpcomingSQL + `) t
 WHERE t.attempts > 0 AND t.queue IN (SELECT 'saga:' || s FROM unnest($1::text[]) s) ORDER BY t.next_at LIMIT 1`
)

func (load *Workload) readTimer(ctx context.Context, sql string, args ...any) (t upcomingTimer, err error) {
	err = load.Pool.QueryRow(ctx, pgsql.Expand(sql, load.Schema), args...).Scan(&t.queue, &t.name, &t.attempts, &t.failure, &t.at)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return t, fmt.Errorf("daybook: read the timers: %w", err)
	}
	return t, nil
}

// failedTimerWork returns a check for the saga timers that wait for a retry by a test's clock. The check fails once that
// clock has stopped, because the wait would not end. Without such a clock, the sagas report these timers as due.
func failedTimerWork(clock func() time.Time) timerCheck {
	var shown, since time.Time // the clock's latest reading, and the real time at which it first showed that
	return func(ctx context.Context, load *Workload) (progress.Work, error) {
		if clock == nil || len(load.Program.Sagas) == 0 {
			return noWork, nil
		}
		var names []string
		for _, d := range load.Program.Sagas {
			names = append(names, d.Name())
		}
		timer, err := load.readTimer(ctx, failedTimerSQL, names)
		if err != nil || timer.attempts == 0 {
			return noWork, err
		}
		now := clock()
		if since.IsZero() || !now.Equal(shown) {
			shown = now
			since = time.Now()
		}
		if timer.at.After(now) && time.Since(since) > stoppedAfter {
			return noWork, fmt.Errorf("daybook: not idle: %v; its retry is due in %v by Config.Clock, which stands still: "+
				"fix the reaction, or advance the clock, for example with daybooktest.App.Advance", timer, timer.at.Sub(now))
		}
		return otherWork("waiting for the retry of "+timer.String(), nil)
	}
}

// Settle implements [appview.App.Settle]. Unlike [Wait], it waits for scheduled jobs, and for no retry of a timer.
func Settle(ctx context.Context, open Open, clock func() time.Time) (appview.Due, error) {
	load, err := open(ctx)
	if err != nil {
		return appview.Due{}, err
	}
	if load.Sagas != nil {
		load.Sagas.Wake()
	}
	var timer upcomingTimer
	err = wait(ctx, open, func(ctx context.Context, load *Workload) (_ progress.Work, err error) {
		if load.Schedules != nil { // a job or a tenant that is new must have its first slot before the clock moves
			if err := load.Schedules.Refresh(ctx); err != nil {
				return noWork, err
			}
		}
		timer, err = load.readTimer(ctx, nextTimerSQL)
		if err != nil || timer == (upcomingTimer{}) || timer.at.After(clock()) {
			return noWork, err
		}
		return otherWork("waiting for "+timer.String(), nil)
	})
	if err != nil {
		return appview.Due{}, err
	}
	var next appview.Due
	if timer != (upcomingTimer{}) {
		next = appview.Due{At: timer.at, What: timer.String()}
	}
	if load.Dispatcher != nil {
		if commandType, at := load.Dispatcher.NextRetry(); !at.IsZero() && (next.At.IsZero() || at.Before(next.At)) {
			next = appview.Due{At: at, What: fmt.Sprintf("the retry of a command %q", commandType)}
		}
	}
	return next, nil
}
