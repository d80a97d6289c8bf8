package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/bench/waiters"
)

// awaitFigures measures 5,000 callers that wait for the ends of sagas, which run in another process.
func awaitFigures(ctx context.Context, e *env) (_ []figure, err error) {
	const callers, application = 5000, "waiters"
	temp, err := os.MkdirTemp("", "daybook-waiters-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	binary := filepath.Join(temp, "worker")
	if err := buildProgram(ctx, ".", "./waiters/worker", binary); err != nil {
		return nil, err
	}
	cfg := e.pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = application
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{Roles: []daybook.Role{daybook.API}})
	defer app.Close()
	waiters.Register(app)
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	worker, err := child.Start[waiters.Load, struct{}](ctx, []string{binary},
		waiters.ServerVar+"="+cfg.ConnString(), waiters.DatabaseVar+"="+cfg.ConnConfig.Database)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, worker.Stop()) }()

	load := waiters.Load{Every: 5 * time.Millisecond}
	var p99s []float64
	round := func(orders, callers int) error {
		load.Round, load.Orders = load.Round+1, orders
		delays, err := waiters.Delays(ctx, app, worker, load, callers)
		if err != nil {
			return err
		}
		slices.Sort(delays)
		p99s = append(p99s, 1000*delays[len(delays)*99/100].Seconds())
		fmt.Printf("  %d waiters: median %v, p99 %.1f ms\n", callers, delays[len(delays)/2].Round(100*time.Microsecond), p99s[len(p99s)-1])
		return nil
	}
	if err := round(200, 200); err != nil { // warms connections and plans
		return nil, err
	}
	pool.Reset() // the start-up checks may have opened connections that the waiters could use unnoticed
	alone, err := peakConnections(ctx, e, application, func() error { return round(1, 1) })
	if err != nil {
		return nil, err
	}
	p99s = nil
	further, err := peakConnections(ctx, e, application, func() error { return round(1000, callers) })
	if err != nil {
		return nil, err
	}
	for i := range further {
		further[i] = max(0, further[i]-slices.Min(alone))
	}
	return []figure{
		newFigure("live", "p99 from an instance's end to its waiter in another process, 5,000 waiters", "ms", "", 100, false, p99s),
		newFigure("live", "further connections of 5,000 waiters", "", "one waiter", 0, false, further),
	}, nil
}
