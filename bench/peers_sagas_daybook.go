package main

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/saga"
)

// stepKind says how a saga's steps make their write.
type stepKind string

const (
	localSteps    stepKind = "local"    // an aggregate appends an event
	functionSteps stepKind = "function" // a function inserts a row
	basketSteps   stepKind = "basket"   // an aggregate reserves each of five lines, then a function inserts a row
)

type (
	orderPlaced    struct{ Order order }
	stepDone       struct{ Step int }
	orderCancelled struct{}
	neverOccurs    struct{}
)

var (
	stepEvents  = eventstore.NewCatalog(eventstore.TypeOf[stepDone]("fulfilment.step_done"))
	orderEvents = eventstore.Join(stepEvents, stockEvents,
		eventstore.NewCatalog(eventstore.TypeOf[orderPlaced]("order.placed"), eventstore.TypeOf[orderCancelled]("order.cancelled"),
			eventstore.TypeOf[neverOccurs]("order.never_occurs")))
)

// daybookOrders runs an App with its default configuration.
func daybookOrders(ctx context.Context, pool *pgxpool.Pool, schema string, setup orderSetup) (*orderEngine, error) {
	table := schema + "_steps"
	functionPool, err := stepPool(ctx, pool, table)
	if err != nil {
		return nil, err
	}
	watch := new(orderWatch)
	cfg := daybook.Config{Schema: schema, Observer: watch, Logger: slog.New(slog.DiscardHandler)}
	var log *stepLog
	if setup.middleware {
		log = new(stepLog)
		authorize := bus.Authorize(func(_ context.Context, c *bus.Command) error { return mayAct(c.Metadata.Actor) })
		cfg.Middleware = []bus.Middleware{bus.Log(log.logger()), authorize}
	}
	if setup.observer != nil {
		cfg.Middleware = append(cfg.Middleware, setup.observer)
	}
	app := daybook.New(pool, cfg)
	if setup.unrelatedView {
		view := ledger.UnrelatedView
		view.StoreSchema = schema
		app.Project(view)
	}
	fulfilments := daybook.Aggregate(app, aggregate.Define("fulfilment", func(n int, _ stepDone) int { return n + 1 }, stepEvents))
	daybook.Command(app, "fulfilment.step", fulfilments, func(o order, _ int) ([]stepDone, error) {
		o.work()
		return []stepDone{{o.Step}}, nil
	})
	step := saga.Step[order]{Deadline: time.Hour}
	if setup.steps == localSteps {
		step.Do = saga.Send(func(o order) (string, order) { return o.id(), o })
		step.Undo, step.Succeeded = step.Do, []saga.Answer[order]{saga.On(watch.onEvent)}
		watch.consumer, table = "saga-order", schema+".events WHERE type = 'fulfilment.step_done'"
	} else {
		write := func(ctx context.Context, o order, _ saga.Invocation) (int, error) {
			setup.callProvider()
			return o.writeStep(ctx, functionPool, table)
		}
		step.Do, step.Undo = saga.Call(write, watch.onResult), saga.Call(write, nil)
		watch.consumer = sagamanager.ReplyTopic("order")
	}
	process := saga.Process[order]{
		Name: "order", Version: 1, Events: orderEvents, Start: saga.StartOn(func(e saga.Event[orderPlaced]) order { return e.Payload.Order }),
	}
	for i := range orderSteps {
		step.Name = fmt.Sprint("step-", i)
		process.Steps = append(process.Steps, step)
	}
	steps, written := orderSteps, "(SELECT count(*) FROM "+table+")"
	if setup.steps == basketSteps {
		process = checkout(app, process)
		steps = basketLines + 1
		written += " + (SELECT count(*) FROM " + schema + ".events WHERE type = 'stock.reserved')"
	}
	if setup.sellers > 0 {
		steps *= setup.sellers
		app.Sagas(saga.Define(splitBySeller(process, setup.sellers)))
	} else {
		app.Sagas(saga.Define(process))
	}
	for i := range setup.idle {
		process.Name, process.Start = fmt.Sprint("idle-", i), saga.StartOn(func(saga.Event[neverOccurs]) order { return order{} })
		for n := range process.Steps {
			process.Steps[n].Succeeded = nil
		}
		app.Sagas(saga.Define(process))
	}
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	store, err := app.Open(ctx)
	if err != nil {
		return nil, err
	}
	stop := meanwhile(ctx, func(ctx context.Context) error { return app.Run(ctx) })
	return &orderEngine{
		run: func(ctx context.Context, o order) error {
			placed, err := orderEvents.Encode(orderPlaced{o})
			if err != nil {
				return err
			}
			completed := make(chan struct{})
			watch.waiting.Store(o.Number, &awaitedOrder{parts: max(1, setup.sellers), completed: completed})
			if _, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("order", o.id()), eventstore.NoStream, placed)); err != nil {
				return err
			}
			select {
			case <-completed:
			case <-ctx.Done():
			}
			return ctx.Err()
		},
		stop: func() {
			stop()
			functionPool.Close()
		},
		countSQL: fmt.Sprintf("SELECT (SELECT count(*) FROM %s.sagas WHERE state = 'completed'), %s", schema, written),
		steps:    uint64(steps), log: log,
	}, nil
}

// orderWatch reports the commit that completes a saga, without polling.
type orderWatch struct {
	eventstore.NopObserver
	consumer string   // the consumer that applies the results of the steps
	waiting  sync.Map // an *awaitedOrder by order number

	mu     sync.Mutex
	ending []uint64 // in the open transaction of that consumer
}

// awaitedOrder is an order whose saga has not completed.
type awaitedOrder struct {
	parts     int // the sequences of steps that are not done
	completed chan struct{}
}

// onEvent folds the answer of a local step. An event without a position belongs to a trial reaction, which may never be
// stored.
func (w *orderWatch) onEvent(o order, e saga.Event[stepDone]) order {
	if e.Position.IsZero() {
		o.Step++
		return o
	}
	return w.onResult(o, o.Step+1)
}

func (w *orderWatch) onResult(o order, next int) order {
	if o.Step = next; next == orderSteps {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.ending = append(w.ending, o.Number)
	}
	return o
}

func (w *orderWatch) ObserveBatch(b eventstore.BatchObservation) {
	if b.Consumer != w.consumer {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if b.Err == nil {
		for _, number := range w.ending {
			w.endPart(number)
		}
	}
	w.ending = nil
}

func (w *orderWatch) endPart(number uint64) {
	value, ok := w.waiting.Load(number)
	if !ok {
		return
	}
	awaited := value.(*awaitedOrder)
	if awaited.parts--; awaited.parts == 0 {
		w.waiting.Delete(number)
		close(awaited.completed)
	}
}
