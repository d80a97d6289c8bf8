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

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/delay"
)

const (
	orderSteps     = 3
	burstOrders    = 8000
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

var idleLatency = sagaMeasure{"ms per saga, 20 ms apart", 1.8, false, (*orderEngine).latencyAfterIdle}

var slowStepRate = sagaMeasure{"sagas/s, 1 % take 750 ms", 1.2, true, (*orderEngine).rateWithSlowSteps}

// orderSetup describes the work of both engines.
type orderSetup struct {
	steps stepKind
	// sellers is the number of children, each of which runs all steps. With 0, the order runs them itself.
	sellers int
	// middleware authorizes and logs each step.
	middleware bool
	// observer is a middleware of Daybook's side.
	observer bus.Middleware
	// unrelatedView adds an inline view of events that never occur.
	unrelatedView bool
	// idle is the number of further saga definitions, which get no instances.
	idle int
	// slowFlush makes the server wait a millisecond before each flush of its log, as a disk on a network does.
	slowFlush bool
	// provider is called by each function step, if it is set.
	provider func()
}

func (s orderSetup) callProvider() {
	if s.provider != nil {
		s.provider()
	}
}

func (s orderSetup) String() string {
	if s.sellers > 0 {
		return fmt.Sprintf("%d children with %s steps", s.sellers, s.steps)
	}
	if s.middleware {
		return string(s.steps) + " steps, Authorize and Log"
	}
	if s.slowFlush {
		return string(s.steps) + " steps, flush 1 ms slower"
	}
	return string(s.steps) + " steps"
}

// sagaPeerFigures compares a saga with a DBOS workflow. Each of their steps makes one durable write.
func sagaPeerFigures(setup orderSetup, proxied bool, measures ...sagaMeasure) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		title, pool := setup.String(), e.pool
		if setup.slowFlush {
			database := "ALTER DATABASE " + pool.Config().ConnConfig.Database
			if _, err := pool.Exec(ctx, database+" SET commit_delay = 1000; "+database+" SET commit_siblings = 0"); err != nil {
				return nil, err
			}
		}
		if proxied {
			delayed, stop, err := delay.Proxy(ctx, pool)
			if err != nil {
				return nil, err
			}
			defer stop()
			title, pool = title+", proxy", delayed
		}
		ours, err := daybookOrders(ctx, pool, "daybook", setup)
		if err != nil {
			return nil, err
		}
		defer ours.stop()
		theirs, err := dbosOrders(ctx, pool, setup)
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
		many, err := daybookOrders(ctx, e.pool, "many_"+string(steps), orderSetup{steps: steps, idle: 19})
		if err != nil {
			return nil, err
		}
		one, err := daybookOrders(ctx, e.pool, "one_"+string(steps), orderSetup{steps: steps})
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

// sagaBurstFigures compares the rate of an App in a burst of orders with its steady rate.
func sagaBurstFigures(setup orderSetup) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) ([]figure, error) {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		engine, err := daybookOrders(ctx, e.pool, "daybook", setup)
		if err != nil {
			return nil, err
		}
		defer engine.stop()
		if _, err := engine.rate(ctx); err != nil { // warms connections and plans
			return nil, err
		}
		const against = "128 in flight"
		name := setup.String() + ": sagas/s, burst of 8,000"
		rates, err := compare(name,
			side{"burst", func() (float64, error) { return engine.rateOf(ctx, burstOrders, burstOrders) }},
			side{against, func() (float64, error) { return engine.rateOf(ctx, burstOrders/4, ordersInFlight) }})
		if err != nil {
			return nil, err
		}
		return []figure{newFigure("peers", name, "×", against, 0.8, true, divide(rates[0], rates[1]))}, engine.verify(ctx, e.pool)
	}
}

// compareEngines compares ours with the form of theirs that has the best median.
func compareEngines(ctx context.Context, e *env, title, against string, ours, theirs *orderEngine, measures ...sagaMeasure) (figures []figure, err error) {
	contest := func(measure func(*orderEngine, context.Context) (float64, error)) []side {
		return append(ours.sides(ctx, "Daybook", measure), theirs.sides(ctx, against, measure)...)
	}
	for _, s := range contest((*orderEngine).rate) { // warms connections and plans
		if _, err := s.measure(); err != nil {
			return nil, err
		}
	}
	for _, m := range measures {
		sides := contest(m.measure)
		values, err := compare(title+", "+m.name, sides...)
		if err != nil {
			return nil, err
		}
		best := 1
		for i := 2; i < len(values); i++ {
			if higher := median(values[i]) > median(values[best]); higher == m.atLeast {
				best = i
			}
		}
		figures = append(figures, newFigure("peers", title+": "+m.name, "×", sides[best].name, m.bound, m.atLeast, divide(values[0], values[best])))
	}
	return figures, errors.Join(ours.verify(ctx, e.pool), theirs.verify(ctx, e.pool))
}

// order is the input and state of a saga or workflow, and the command of each step.
type order struct {
	Number uint64
	Step   int
	Seller int  `msgpack:",omitempty" json:",omitempty"`
	Slow   bool // 1 % of its steps are slow
}

func (o order) id() string { return strconv.FormatUint(o.Number, 10) }

// row numbers the present step among those of all sellers.
func (o order) row() int { return o.Seller*orderSteps + o.Step }

// work simulates a call to another service. The order's number and step decide whether it is slow.
func (o order) work() {
	if o.Slow && rand.New(rand.NewPCG(o.Number, uint64(o.Step))).IntN(100) == 0 {
		time.Sleep(slowStep)
	}
}

// writeStep is the function of one step, for DBOS and for saga.Call. It returns the number of the next step.
func (o order) writeStep(ctx context.Context, pool *pgxpool.Pool, table string) (int, error) {
	o.work()
	_, err := pool.Exec(ctx, insertStepSQL(table), o.id(), o.row(), stepDone{o.Step})
	return o.Step + 1, err
}

func insertStepSQL(table string) string {
	return "INSERT INTO " + table + " VALUES ($1, $2, $3) ON CONFLICT DO NOTHING"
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
	countSQL string   // selects the numbers of completed orders and of steps written
	steps    uint64   // of each order
	log      *stepLog // nil without middleware
	started  atomic.Uint64

	// forms lists the ways to run the steps, if there are several. form is the current one.
	forms []string
	form  string
}

// sides returns a contestant for each form of the engine.
func (g *orderEngine) sides(ctx context.Context, name string, measure func(*orderEngine, context.Context) (float64, error)) (sides []side) {
	if len(g.forms) == 0 {
		return []side{{name, func() (float64, error) { return measure(g, ctx) }}}
	}
	for _, form := range g.forms {
		sides = append(sides, side{name + " with " + form, func() (float64, error) {
			g.form = form
			return measure(g, ctx)
		}})
	}
	return sides
}

func (g *orderEngine) next(ctx context.Context, slow bool) error {
	return g.run(ctx, order{Number: g.started.Add(1), Slow: slow})
}

func (g *orderEngine) rate(ctx context.Context) (float64, error) {
	return callsPerSecond(ctx, ordersInFlight, time.Second, func(ctx context.Context, _, _ int) error { return g.next(ctx, false) })
}

// rateOf runs a number of orders, of which at most inFlight at once. It counts the time until the last is complete.
func (g *orderEngine) rateOf(ctx context.Context, orders, inFlight int) (float64, error) {
	running, ctx := errgroup.WithContext(ctx)
	running.SetLimit(inFlight)
	start := time.Now()
	for range orders {
		running.Go(func() error { return g.next(ctx, false) })
	}
	err := running.Wait()
	return float64(orders) / time.Since(start).Seconds(), err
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
	return g.medianLatency(ctx, 100, 0)
}

// latencyAfterIdle is like latency, but each order finds the engine idle.
func (g *orderEngine) latencyAfterIdle(ctx context.Context) (float64, error) {
	return g.medianLatency(ctx, 25, 20*time.Millisecond)
}

func (g *orderEngine) medianLatency(ctx context.Context, orders int, pause time.Duration) (float64, error) {
	took := make([]float64, orders)
	for i := range took {
		time.Sleep(pause) // part of the workload: each order finds the engine idle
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
	if want := g.started.Load(); completed != want || steps != want*g.steps {
		return fmt.Errorf("%d orders completed with %d steps, want %d with %d", completed, steps, want, want*g.steps)
	}
	if g.log != nil {
		return g.log.await(ctx, steps)
	}
	return nil
}

// stepLog discards log lines, and counts them.
type stepLog struct{ lines atomic.Uint64 }

func (l *stepLog) Write(line []byte) (int, error) {
	l.lines.Add(1)
	return len(line), nil
}

func (l *stepLog) logger() *slog.Logger { return slog.New(slog.NewJSONHandler(l, nil)) }

// await checks that each step is logged once. A local step is logged just after its saga has committed.
func (l *stepLog) await(ctx context.Context, steps uint64) error {
	for end := time.Now().Add(time.Second); l.lines.Load() < steps && time.Now().Before(end) && ctx.Err() == nil; {
		time.Sleep(time.Millisecond) // polls the count, because nothing signals the last line
	}
	if lines := l.lines.Load(); lines != steps {
		return fmt.Errorf("%d steps were logged in %d lines", steps, lines)
	}
	return nil
}

// mayAct is the authorization check of both engines.
func mayAct(actor string) error {
	if actor != orderActor {
		return fmt.Errorf("%q may not run a step", actor)
	}
	return nil
}

const orderActor = "saga:order"
