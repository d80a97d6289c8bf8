package main

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/buses"
)

type countUp struct{}

func (countUp) Decide(int64) ([]counted, error) { return []counted{{Cents: 1}}, nil }

// tracedApp is a running App whose statements are counted.
type tracedApp struct {
	*daybook.App
	counters *aggregate.Repository[int64, counted]
	sent     statements.Counter
}

func withTracedApp(ctx context.Context, e *env, views int, roles []daybook.Role, f func(*tracedApp) error) error {
	owner, err := freshDatabase(ctx, e.server, fmt.Sprint("bench_status_", benchRun.Add(1)))
	if err != nil {
		return err
	}
	defer owner.Close()
	var a tracedApp
	cfg := owner.Config()
	cfg.ConnConfig.Tracer = &a.sent
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	a.App = daybook.New(pool, daybook.Config{Roles: roles, Logger: slog.New(slog.DiscardHandler)})
	a.counters = daybook.Aggregate(a.App, counter)
	daybook.Command(a.App, "counter.up", a.counters, countUp.Decide)
	definitions, _ := fanoutViews(views, 0)
	a.Project(definitions...)
	if err := a.Migrate(ctx); err != nil {
		return err
	}
	defer meanwhile(ctx, func(ctx context.Context) error { return a.Run(ctx) })()
	return f(&a)
}

// statementsPerCommand sends commands for one slot, one at a time and each to a new stream.
func (a *tracedApp) statementsPerCommand(ctx context.Context, through *bus.Bus) (float64, error) {
	run, n := benchRun.Add(1), 0
	a.sent.Store(0)
	for start := time.Now(); time.Since(start) < slot; n++ {
		if _, err := through.Send(ctx, countUp{}, bus.To(fmt.Sprint(run, "-", n))); err != nil {
			return 0, err
		}
	}
	return float64(a.sent.Load()) / float64(n), nil
}

// countingFigure compares an App's bus, which counts how commands end, with one that has only the other middleware.
func countingFigure(ctx context.Context, e *env) (figure, error) {
	var ratios []float64
	err := withTracedApp(ctx, e, 0, []daybook.Role{daybook.API}, func(a *tracedApp) error {
		plain := buses.New(buses.Config{}, bus.Validate(), bus.Retry(aggregate.Retry{}), bus.Idempotent(a.Store()))
		bus.HandleAddressed(plain, bus.TypeOf[countUp]("counter.up"), a.counters, countUp.Decide)
		if _, err := a.statementsPerCommand(ctx, a.Bus()); err != nil { // warms up
			return err
		}
		for range rounds {
			with, err := a.statementsPerCommand(ctx, a.Bus())
			if err != nil {
				return err
			}
			without, err := a.statementsPerCommand(ctx, plain)
			if err != nil {
				return err
			}
			fmt.Printf("  statements per command: %.3f counted, %.3f not counted\n", with, without)
			ratios = append(ratios, with/without)
		}
		return nil
	})
	return newFigure("status", "statements per command", "", "a bus that counts nothing", 1.05, false, ratios), err
}

// idleAppFigure measures an App that has results to report.
func idleAppFigure(ctx context.Context, e *env) (figure, error) {
	const interval = 10 * time.Second // between two reports
	var rates []float64
	err := withTracedApp(ctx, e, 30, nil, func(a *tracedApp) error {
		if _, err := a.statementsPerCommand(ctx, a.Bus()); err != nil {
			return err
		}
		if err := a.WaitIdle(ctx); err != nil {
			return err
		}
		backoff.Sleep(ctx, interval) // polling slows down
		for range rounds {
			a.sent.Store(0)
			backoff.Sleep(ctx, interval)
			rates = append(rates, float64(a.sent.Load())/interval.Seconds())
		}
		return ctx.Err()
	})
	return newFigure("status", "idle statements, App with 30 views", "/s", "", 10, false, rates), err
}
