package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/bench/delay"
)

const (
	orderSteps     = 3
	ordersInFlight = 128
	orderConns     = 16 // the default of an App
	slowStep       = 750 * time.Millisecond
)

// sagaMeasure is one comparison of two order engines.
type sagaMeasure struct {
	name    string
	bound   float64
	atLeast bool
	measure func(*orderEngine, context.Context) (float64, error)
}

func latencyAtMost(bound float64) sagaMeasure {
	return sagaMeasure{"ms per saga", bound, false, (*orderEngine).latency}
}

func rateAtLeast(bound float64) sagaMeasure {
	return sagaMeasure{"sagas/s, 128 in flight", bound, true, (*orderEngine).rate}
}

var slowStepRate = sagaMeasure{"sagas/s, 1 % take 750 ms", 1.5, true, (*orderEngine).rateWithSlowSteps}

// sagaPeerFigures compares a saga with a DBOS workflow. Each has three steps that make one durable write.
func sagaPeerFigures(steps stepKind, proxied bool, measures ...sagaMeasure) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		title, pool := string(steps)+" steps", e.pool
		if proxied {
			delayed, stop, err := delay.Proxy(ctx, pool)
			if err != nil {
				return nil, err
			}
			defer stop()
			title, pool = title+", proxy", delayed
		}
		ours, err := daybookOrders(ctx, pool, "daybook", steps, 1)
		if err != nil {
			return nil, err
		}
		defer ours.stop()
		theirs, err := dbosOrders(ctx, pool)
		if err != nil {
			return nil, err
		}
		defer theirs.stop()
		return compareEngines(ctx, e, title, "DBOS Go", ours, theirs, measures...)
	}
}

// sagaDefinitionFigures compares an App with 20 saga definitions, of which 19 are idle, with an App that has one.
func sagaDefinitionFigures(ctx context.Context, e *env) (figures []figure, err error) {
	for _, steps := range []stepKind{localSteps, functionSteps} {
		many, err := daybookOrders(ctx, e.pool, "many_"+string(steps), steps, 20)
		if err != nil {
			return nil, err
		}
		one, err := daybookOrders(ctx, e.pool, "one_"+string(steps), steps, 1)
		if err != nil {
			many.stop()
			return nil, err
		}
		found, err := compareEngines(ctx, e, string(steps)+" steps, 20 definitions", "one definition", many, one, latencyAtMost(1.25))
		many.stop()
		one.stop()
		if figures = append(figures, found...); err != nil {
			return figures, err
		}
	}
	return figures, nil
}

func compareEngines(ctx context.Context, e *env, title, against string, ours, theirs *orderEngine, measures ...sagaMeasure) (figures []figure, err error) {
	for _, engine := range []*orderEngine{ours, theirs} { // warms connections and plans
		if _, err := engine.rate(ctx); err != nil {
			return nil, err
		}
	}
	for _, m := range measures {
		values, err := compare(title+", "+m.name,
			side{"Daybook", func() (float64, error) { return m.measure(ours, ctx) }},
			side{against, func() (float64, error) { return m.measure(theirs, ctx) }})
		if err != nil {
			return nil, err
		}
		figures = append(figures, newFigure("peers", title+": "+m.name, "×", against, m.bound, m.atLeast, divide(values[0], values[1])))
	}
	return figures, errors.Join(ours.verify(ctx, e.pool), theirs.verify(ctx, e.pool))
}

// order is the input and state of a saga or workflow, and the command of each step.
type order struct {
	Number uint64
	Step   int
	Slow   bool // 1 % of its steps are slow
}

func (o order) id() string { return strconv.FormatUint(o.Number, 10) }

// work simulates a call to another service. The order's number and step decide whether it is slow.
func (o order) work() {
	if o.Slow && rand.New(rand.NewPCG(o.Number, uint64(o.Step))).IntN(100) == 0 {
		time.Sleep(slowStep)
	}
}

// writeStep is the function of one step, for DBOS and for saga.Call. It returns the number of the next step.
func (o order) writeStep(ctx context.Context, pool *pgxpool.Pool, table string) (int, error) {
	o.work()
	_, err := pool.Exec(ctx, "INSERT INTO "+table+" VALUES ($1, $2, $3) ON CONFLICT DO NOTHING", o.id(), o.Step, stepDone{o.Step})
	return o.Step + 1, err
}

// stepPool creates the table for [order.writeStep], and returns a new pool for it.
func stepPool(ctx context.Context, database *pgxpool.Pool, table string) (*pgxpool.Pool, error) {
	if _, err := database.Exec(ctx, "CREATE TABLE "+table+" (id text, step int, data jsonb NOT NULL, PRIMARY KEY (id, step))"); err != nil {
		return nil, err
	}
	cfg := database.Config()
	cfg.MaxConns = orderConns
	return pgxpool.NewWithConfig(ctx, cfg)
}

// orderEngine is one side of the comparison.
type orderEngine struct {
	run      func(context.Context, order) error // returns when the completion is committed
	stop     func()
	countSQL string // selects the numbers of completed orders and of steps written
	started  atomic.Uint64
}

func (g *orderEngine) next(ctx context.Context, slow bool) error {
	return g.run(ctx, order{Number: g.started.Add(1), Slow: slow})
}

func (g *orderEngine) rate(ctx context.Context) (float64, error) {
	return callsPerSecond(ctx, ordersInFlight, time.Second, func(ctx context.Context, _, _ int) error { return g.next(ctx, false) })
}

// rateWithSlowSteps counts completions up to the first one after a fixed time. That leaves out the wait for the last
// slow step.
func (g *orderEngine) rateWithSlowSteps(ctx context.Context) (float64, error) {
	const period = 2 * time.Second
	var mu sync.Mutex
	var completed float64
	var took time.Duration
	start := time.Now()
	_, err := callsPerSecond(ctx, ordersInFlight, period, func(ctx context.Context, _, _ int) error {
		err := g.next(ctx, true)
		mu.Lock()
		defer mu.Unlock()
		if took < period {
			completed, took = completed+1, time.Since(start)
		}
		return err
	})
	return completed / took.Seconds(), err
}

// latency returns the median of consecutive orders in milliseconds.
func (g *orderEngine) latency(ctx context.Context) (float64, error) {
	took := make([]float64, 100)
	for i := range took {
		start := time.Now()
		if err := g.next(ctx, false); err != nil {
			return 0, err
		}
		took[i] = time.Since(start).Seconds() * 1000
	}
	return median(took), nil
}

func (g *orderEngine) verify(ctx context.Context, pool *pgxpool.Pool) error {
	var completed, steps uint64
	if err := pool.QueryRow(ctx, g.countSQL).Scan(&completed, &steps); err != nil {
		return err
	}
	if want := g.started.Load(); completed != want || steps != want*orderSteps {
		return fmt.Errorf("%d orders completed with %d steps, want %d with %d", completed, steps, want, want*orderSteps)
	}
	return nil
}

// dbosOrders runs DBOS on the benchmark's database. It has no Conductor URL, key or enterprise feature, so it opens no
// other connection.
func dbosOrders(ctx context.Context, database *pgxpool.Pool) (*orderEngine, error) {
	pool, err := stepPool(ctx, database, "order_steps")
	if err != nil {
		return nil, err
	}
	root, err := dbos.NewContext(ctx, dbos.Config{AppName: "bench", ApplicationVersion: "1", SystemDBPool: pool, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		pool.Close()
		return nil, err
	}
	workflow := func(ctx dbos.Context, o order) (_ order, err error) {
		for o.Step < orderSteps && err == nil {
			o.Step, err = dbos.RunAsStep(ctx, func(ctx context.Context) (int, error) {
				return o.writeStep(ctx, pool, "order_steps")
			})
		}
		return o, err
	}
	dbos.RegisterWorkflow(root, workflow)
	return &orderEngine{
		run: func(_ context.Context, o order) error {
			handle, err := dbos.RunWorkflow(root, workflow, o)
			if err == nil {
				_, err = handle.GetResult()
			}
			return err
		},
		stop: func() {
			_ = dbos.Shutdown(root, 5*time.Second) // the results are verified by now
			pool.Close()
		},
		countSQL: "SELECT (SELECT count(*) FROM dbos.workflow_status WHERE status = 'SUCCESS'), (SELECT count(*) FROM order_steps)",
	}, dbos.Launch(root)
}
