package schedule_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga/schedule"
)

// withJob runs an App with the job until f returns.
func withJob(ctx context.Context, pool *pgxpool.Pool, cfg schedule.Config, job schedule.Job, f func() error) error {
	app := daybook.New(pool, daybook.Config{Schedules: cfg})
	app.Schedule(job)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	return app.Run(ctx, func(context.Context) error { return f() })
}

// waitUntil polls until cond is true or ctx ends.
func waitUntil(ctx context.Context, cond func() bool) error {
	for !cond() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

// This example writes a nightly report in the transaction that finishes the firing, so a crash cannot duplicate it.
// After three nights of downtime, only the latest night's report is written.
func ExampleFiring_Finish() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		if _, err := pool.Exec(ctx, "CREATE TABLE reports (night date PRIMARY KEY)"); err != nil {
			return err
		}
		// region job
		nightlyReport := schedule.Job{
			Name: "nightly-report", Cron: "30 2 * * *", Zone: "Europe/Berlin", Missed: schedule.Once, TooLate: 12 * time.Hour,
			Run: func(ctx context.Context, f schedule.Firing) error {
				return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
					if _, err := tx.Exec(ctx, "INSERT INTO reports VALUES ($1)", f.Slot); err != nil {
						return err
					}
					return f.Finish(ctx, tx)
				})
			},
		}
		// endregion
		var now atomic.Pointer[time.Time] // a fake clock; production code leaves Config.Clock unset
		setClock := func(until time.Time) { now.Store(&until) }
		setClock(time.Date(2027, 3, 26, 12, 0, 0, 0, time.UTC))
		cfg := schedule.Config{Clock: func() time.Time { return *now.Load() }, Poll: 20 * time.Millisecond}

		reports := func(n int) error {
			return waitUntil(ctx, func() bool {
				list, err := schedule.History(ctx, pool, "nightly-report")
				return err == nil && len(list) == n && list[0].State == "done"
			})
		}
		err := withJob(ctx, pool, cfg, nightlyReport, func() error {
			if err := waitUntil(ctx, func() bool { list, err := schedule.List(ctx, pool); return err == nil && len(list) == 1 }); err != nil {
				return err
			}
			setClock(time.Date(2027, 3, 27, 1, 30, 0, 0, time.UTC))
			return reports(1)
		})
		if err != nil {
			return err
		}
		setClock(time.Date(2027, 3, 30, 6, 0, 0, 0, time.UTC))
		if err := withJob(ctx, pool, cfg, nightlyReport, func() error { return reports(4) }); err != nil {
			return err
		}
		list, err := schedule.History(ctx, pool, "nightly-report")
		berlin, _ := time.LoadLocation("Europe/Berlin")
		for _, r := range list {
			fmt.Printf("%s: %s\n", r.Slot.In(berlin).Format("Mon 2 Jan 15:04 MST"), r.State)
		}
		return err
	})
	// Output:
	// Tue 30 Mar 02:30 CEST: done
	// Mon 29 Mar 02:30 CEST: missed
	// Sun 28 Mar 03:00 CEST: missed
	// Sat 27 Mar 02:30 CET: done
}

// A long job saves its progress. If it fails or its process crashes, the next attempt resumes from there.
func ExampleFiring_Save() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		letters := schedule.Job{
			Name: "letters", Cron: "* * * * * *", Missed: schedule.Once, RetryBase: time.Millisecond,
			Run: func(ctx context.Context, f schedule.Firing) error {
				var sent int
				_, _ = fmt.Sscan(string(f.Progress()), &sent)
				for sent < 4 {
					if f.Attempt == 1 && sent == 2 {
						fmt.Println("the printer is on fire")
						return errors.New("the printer is on fire")
					}
					sent++
					fmt.Println("attempt", f.Attempt, "sends letter", sent)
					if err := f.Save(ctx, fmt.Append(nil, sent)); err != nil {
						return err
					}
				}
				return nil
			},
		}
		var now atomic.Pointer[time.Time] // a fake clock, so that only one slot becomes due
		tick := func(d time.Duration) { later := now.Load().Add(d); now.Store(&later) }
		start := time.Date(2027, 3, 26, 12, 0, 0, 0, time.UTC)
		now.Store(&start)
		cfg := schedule.Config{Clock: func() time.Time { return *now.Load() }, Poll: 20 * time.Millisecond}
		return withJob(ctx, pool, cfg, letters, func() error {
			if err := waitUntil(ctx, func() bool { list, err := schedule.List(ctx, pool); return err == nil && len(list) == 1 }); err != nil {
				return err
			}
			tick(time.Second)
			return waitUntil(ctx, func() bool {
				tick(100 * time.Microsecond)
				list, err := schedule.History(ctx, pool, "letters")
				return err == nil && len(list) > 0 && list[0].State == "done"
			})
		})
	})
	// Output:
	// attempt 1 sends letter 1
	// attempt 1 sends letter 2
	// the printer is on fire
	// attempt 2 sends letter 3
	// attempt 2 sends letter 4
}
