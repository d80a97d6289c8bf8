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

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/saga"
)

const (
	orderSteps     = 3
	ordersInFlight = 128
	orderConns     = 16 // the default of an App
	slowStep       = 750 * time.Millisecond
)

// sagaPeerFigures compares a saga with a DBOS workflow. Each has three steps that make one durable write.
func sagaPeerFigures(ctx context.Context, e *env) ([]figure, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	ours, err := daybookOrders(ctx, e.pool)
	if err != nil {
		return nil, err
	}
	defer ours.stop()
	theirs, err := dbosOrders(ctx, e.pool)
	if err != nil {
		return nil, err
	}
	defer theirs.stop()
	for _, engine := range []*orderEngine{ours, theirs} { // warms connections and plans
		if _, err := engine.rate(ctx); err != nil {
			return nil, err
		}
	}
	var figures []figure
	for _, f := range []struct {
		name, unit string
		bound      float64
		atLeast    bool
		measure    func(*orderEngine, context.Context) (float64, error)
	}{
		{"three-step sagas, 128 in flight", "sagas/s", 2, true, (*orderEngine).rate},
		{"three-step sagas, 1 % of steps take 750 ms", "sagas/s", 1.2, true, (*orderEngine).rateWithSlowSteps},
		{"latency of one saga", "ms", 1.5, false, (*orderEngine).latency},
	} {
		values, err := compare(f.name+", "+f.unit,
			side{"Daybook", func() (float64, error) { return f.measure(ours, ctx) }},
			side{"DBOS", func() (float64, error) { return f.measure(theirs, ctx) }})
		if err != nil {
			return nil, err
		}
		figures = append(figures, newFigure("peers", f.name, "×", "DBOS Go", f.bound, f.atLeast, divide(values[0], values[1])))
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
	took := make([]float64, 40)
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
	if _, err := database.Exec(ctx, "CREATE TABLE order_steps (id text, step int, data jsonb NOT NULL, PRIMARY KEY (id, step))"); err != nil {
		return nil, err
	}
	cfg := database.Config()
	cfg.MaxConns = orderConns
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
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
				o.work()
				_, err := pool.Exec(ctx, "INSERT INTO order_steps VALUES ($1, $2, $3) ON CONFLICT DO NOTHING", o.id(), o.Step, stepDone{o.Step})
				return o.Step + 1, err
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

type (
	orderPlaced struct{ Order order }
	stepDone    struct{ Step int }
)

// daybookOrders runs an App with its default configuration.
func daybookOrders(ctx context.Context, pool *pgxpool.Pool) (*orderEngine, error) {
	stepEvents := eventstore.NewCatalog(eventstore.TypeOf[stepDone]("fulfilment.step_done"))
	events := eventstore.Join(eventstore.NewCatalog(eventstore.TypeOf[orderPlaced]("order.placed")), stepEvents)
	watch := new(orderWatch)
	app := daybook.New(pool, daybook.Config{MaxConns: orderConns, Observer: watch, Logger: slog.New(slog.DiscardHandler)})
	fulfilments := daybook.Aggregate(app, aggregate.Define("fulfilment", func(n int, _ stepDone) int { return n + 1 }, stepEvents))
	daybook.Command(app, "fulfilment.step", fulfilments, func(o order, _ int) ([]stepDone, error) {
		o.work()
		return []stepDone{{o.Step}}, nil
	})
	process := saga.Process[order]{
		Name: "order", Version: 1, Events: events, Start: saga.StartOn(func(e saga.Event[orderPlaced]) order { return e.Payload.Order }),
	}
	send := saga.Send(func(o order) (string, order) { return o.id(), o })
	for i := range orderSteps {
		process.Steps = append(process.Steps, saga.Step[order]{
			Name: fmt.Sprint("step-", i), Send: send, Undo: send, Deadline: time.Hour, Succeeded: []saga.Answer[order]{saga.On(watch.advance)},
		})
	}
	app.Sagas(saga.Define(process))
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	store, err := app.Open(ctx)
	if err != nil {
		return nil, err
	}
	return &orderEngine{
		run: func(ctx context.Context, o order) error {
			placed, err := events.Encode(orderPlaced{o})
			if err != nil {
				return err
			}
			completed := make(chan struct{})
			watch.waiting.Store(o.Number, completed)
			if _, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("order", o.id()), eventstore.NoStream, placed)); err != nil {
				return err
			}
			select {
			case <-completed:
			case <-ctx.Done():
			}
			return ctx.Err()
		},
		stop: meanwhile(ctx, func(ctx context.Context) error { return app.Run(ctx) }),
		countSQL: `SELECT (SELECT count(*) FROM daybook.sagas WHERE state = 'completed'),
		                  (SELECT count(*) FROM daybook.events WHERE type = 'fulfilment.step_done')`,
	}, nil
}

// orderWatch reports the commit that completes a saga, without polling.
type orderWatch struct {
	eventstore.NopObserver
	waiting sync.Map // channels by order number
	ending  []uint64 // in the open transaction; only the saga's event consumer uses it
}

func (w *orderWatch) advance(o order, _ saga.Event[stepDone]) order {
	if o.Step++; o.Step == orderSteps {
		w.ending = append(w.ending, o.Number)
	}
	return o
}

func (w *orderWatch) ObserveBatch(b eventstore.BatchObservation) {
	if b.Consumer != "saga-order" {
		return
	}
	if b.Err == nil {
		for _, number := range w.ending {
			if completed, ok := w.waiting.LoadAndDelete(number); ok {
				close(completed.(chan struct{}))
			}
		}
	}
	w.ending = nil
}
