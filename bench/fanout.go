package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/bench/statements"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

// fanoutFigures measures how cost grows with the number of consumers.
func fanoutFigures(ctx context.Context, e *env) ([]figure, error) {
	figures, err := connectionFigures(ctx, e)
	if err != nil {
		return nil, err
	}
	for _, c := range []struct {
		name              string
		matching, callers int
		bound             float64
	}{{"append rate, 20 views, 32 callers", 20, 32, 0.6}, {"append rate, 19 of 20 views idle, 1 caller", 1, 1, 0.8}} {
		var ratios []float64
		for range rounds {
			one, err := appendRateBeside(ctx, e, 1, 0, c.callers)
			if err != nil {
				return nil, err
			}
			many, err := appendRateBeside(ctx, e, c.matching, 20-c.matching, c.callers)
			if err != nil {
				return nil, err
			}
			fmt.Printf("  %d callers: 1 view %.0f/s, 20 views %.0f/s\n", c.callers, one, many)
			ratios = append(ratios, many/one)
		}
		figures = append(figures, newFigure("fanout", c.name, "", "the same with 1 view", c.bound, true, ratios))
	}
	idle, err := idleStatements(ctx, e)
	if err != nil {
		return nil, err
	}
	return append(figures, newFigure("fanout", "idle statements, 30 projections", "/s", "", 10, false, idle)), nil
}

// fanoutViews returns copies of totals, followed by views whose event is never appended.
func fanoutViews(matching, idle int) (views []projection.Definition, names []projection.Named) {
	for i := range matching + idle {
		view := totals
		view.Name = fmt.Sprint("totals", i)
		if i >= matching {
			view.Events = eventstore.NewCatalog(eventstore.TypeOf[counted]("counter.unused"))
		}
		views, names = append(views, view), append(names, view)
	}
	return views, names
}

// runningViews is a database whose views are being projected.
type runningViews struct {
	pool     *pgxpool.Pool
	store    *pgstore.Store
	names    []projection.Named
	appended atomic.Int64
}

// withViews calls f with warmed-up views on a new database. tracer, which may be nil, sees the store's and the runner's
// statements.
func withViews(ctx context.Context, e *env, matching, idle int, tracer pgx.QueryTracer, f func(*runningViews) error) error {
	pool, err := freshDatabase(ctx, e.server, fmt.Sprint("bench_fanout_", benchRun.Add(1)))
	if err != nil {
		return err
	}
	defer pool.Close()
	views, names := fanoutViews(matching, idle)
	if err := projector.Install(ctx, pool, views...); err != nil {
		return err
	}
	cfg := pool.Config()
	cfg.ConnConfig.Tracer = tracer
	traced, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer traced.Close()
	store, err := pgstore.New(ctx, traced, pgstore.Config{MaxConns: 32})
	if err != nil {
		return err
	}
	defer store.Close()
	runner, err := projector.NewRunner(traced, store.Log(), projection.Config{}, views...)
	if err != nil {
		return err
	}
	defer meanwhile(ctx, store.Run, runner.Run)()
	v := &runningViews{pool: pool, store: store, names: names}
	if _, err := v.appendFor(ctx, 32, slot/2); err != nil {
		return err
	}
	if err := f(v); err != nil {
		return err
	}
	var sum int64
	err = pool.QueryRow(ctx, fmt.Sprintf("SELECT sum(value) FROM readmodels.totals%d_v1", matching-1)).Scan(&sum)
	if err == nil && sum != v.appended.Load() {
		err = fmt.Errorf("the view counts %d events, want %d", sum, v.appended.Load())
	}
	return err
}

// appendFor returns single-event appends per second. The time runs until every view has caught up.
func (v *runningViews) appendFor(ctx context.Context, callers int, d time.Duration) (float64, error) {
	event, err := counter.Catalog().Encode(counted{Cents: 1})
	if err != nil {
		return 0, err
	}
	run, before, start := benchRun.Add(1), v.appended.Load(), time.Now()
	var g errgroup.Group
	for c := range callers {
		g.Go(func() error {
			for i := 0; time.Since(start) < d; i++ {
				stream := counter.Stream(fmt.Sprintf("%d-%d-%d", run, c, i/appendsPerName))
				if _, err := v.store.Append(ctx, eventstore.To(stream, eventstore.Exactly(eventstore.Version(i%appendsPerName)), event)); err != nil {
					return err
				}
				v.appended.Add(1)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return 0, err
	}
	end, err := v.store.HeadToken(ctx)
	if err != nil {
		return 0, err
	}
	err = projection.NewWaiter(v.pool, projection.WaiterConfig{}).WaitFor(ctx, end, v.names...)
	return float64(v.appended.Load()-before) / time.Since(start).Seconds(), err
}

func appendRateBeside(ctx context.Context, e *env, matching, idle, callers int) (rate float64, err error) {
	err = withViews(ctx, e, matching, idle, nil, func(v *runningViews) (err error) {
		rate, err = v.appendFor(ctx, callers, slot)
		return err
	})
	return rate, err
}

func idleStatements(ctx context.Context, e *env) (rates []float64, err error) {
	const interval = 10 * time.Second / 3 // between two renewals of the default lease
	var sent statements.Counter
	err = withViews(ctx, e, 30, 0, &sent, func(*runningViews) error {
		backoff.Sleep(ctx, slot) // polling slows down
		for range rounds {
			sent.Store(0)
			backoff.Sleep(ctx, interval)
			rates = append(rates, float64(sent.Load())/interval.Seconds())
		}
		return ctx.Err()
	})
	return rates, err
}
