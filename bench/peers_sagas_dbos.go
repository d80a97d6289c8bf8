package main

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
	"github.com/jackc/pgx/v5/pgxpool"
)

// dbosOrders runs DBOS on the benchmark's database. It has no Conductor URL, key or enterprise feature, so it opens no
// other connection.
//
// A write that Daybook makes in a local step has two forms in DBOS: a step, or a transaction that includes the step's
// checkpoint. The engine offers both.
func dbosOrders(ctx context.Context, database *pgxpool.Pool, setup orderSetup) (_ *orderEngine, err error) {
	w := &dbosWorkflows{setup: setup}
	defer func() {
		if err != nil {
			w.close()
		}
	}()
	if err := w.open(ctx, database); err != nil {
		return nil, err
	}
	workflow, engine := w.threeSteps, &orderEngine{
		stop: w.close, steps: orderSteps,
		countSQL: "SELECT (SELECT count(*) FROM dbos.workflow_status WHERE status = 'SUCCESS'), (SELECT count(*) FROM order_steps)",
	}
	if setup.steps == basketSteps {
		workflow = w.checkout
		engine.steps = basketLines + 1
		engine.countSQL = dbosBasketCountSQL
	}
	if setup.sellers > 0 {
		dbos.RegisterWorkflow(w.root, w.threeSteps)
		workflow = w.splitBySeller
		engine.steps *= uint64(setup.sellers)
		engine.countSQL = fmt.Sprintf("SELECT (SELECT count(*) / %d FROM dbos.workflow_status WHERE status = 'SUCCESS'), (SELECT count(*) FROM order_steps)", 1+setup.sellers)
	}
	if setup.steps != functionSteps {
		engine.forms = []string{asSteps, asTransactions}
	}
	if setup.middleware {
		engine.log = new(stepLog)
		w.logger = engine.log.logger()
	}
	dbos.RegisterWorkflow(w.root, workflow)
	engine.run = func(_ context.Context, o order) error {
		handle, err := dbos.RunWorkflow(w.root, workflow, o)
		if err == nil {
			_, err = handle.GetResult()
		}
		return err
	}
	w.form = &engine.form
	return engine, dbos.Launch(w.root)
}

// The forms of a write in DBOS.
const (
	asSteps        = "steps"
	asTransactions = "transactions"
)

type dbosWorkflows struct {
	setup  orderSetup
	form   *string
	logger *slog.Logger // nil without middleware

	root   dbos.Context
	source *dbos.DataSource
	pool   *pgxpool.Pool
	calls  *pgxpool.Pool // for the payment of a basket, as in the App
}

func (w *dbosWorkflows) open(ctx context.Context, database *pgxpool.Pool) (err error) {
	if w.pool, err = stepPool(ctx, database, "order_steps"); err != nil {
		return err
	}
	if w.setup.steps == basketSteps {
		if w.calls, err = stepPool(ctx, database, "order_payments"); err != nil {
			return err
		}
		if _, err := w.pool.Exec(ctx, stockTablesSQL); err != nil {
			return err
		}
	}
	w.root, err = dbos.NewContext(ctx, dbos.Config{AppName: "bench", ApplicationVersion: "1", SystemDBPool: w.pool, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	w.source, err = dbos.NewDataSource(w.root, w.pool)
	return err
}

func (w *dbosWorkflows) close() {
	if w.root != nil {
		_ = dbos.Shutdown(w.root, 5*time.Second) // the results are verified by now
	}
	for _, pool := range []*pgxpool.Pool{w.calls, w.pool} {
		if pool != nil {
			pool.Close()
		}
	}
}

func (w *dbosWorkflows) threeSteps(ctx dbos.Context, o order) (_ order, err error) {
	for o.Step < orderSteps && err == nil {
		o.Step, err = w.write(ctx, o, insertStepSQL("order_steps"), o.id(), o.row(), stepDone{o.Step})
	}
	return o, err
}

// checkout reserves each line of a basket, and then takes the payment.
func (w *dbosWorkflows) checkout(ctx dbos.Context, o order) (_ order, err error) {
	for _, sku := range o.skus() {
		if _, err := w.write(ctx, o, reserveSQL, o.id(), sku); err != nil {
			return o, err
		}
	}
	o.Step, err = dbos.RunAsStep(ctx, func(ctx context.Context) (int, error) { return o.writeStep(ctx, w.calls, "order_payments") })
	return o, err
}

// write runs a statement as one step, and returns the number of the next. With middleware, it also does the work of
// bus.Authorize and bus.Log.
func (w *dbosWorkflows) write(ctx dbos.Context, o order, sql string, args ...any) (next int, err error) {
	if w.logger != nil {
		defer func(start time.Time) {
			w.logger.LogAttrs(ctx, slog.LevelInfo, "step", slog.String("type", "fulfilment.step"), slog.String("id", o.id()),
				slog.Bool("done", err == nil), slog.Duration("duration", time.Since(start)))
		}(time.Now())
		if err := mayAct(orderActor); err != nil {
			return 0, err
		}
	}
	if *w.form == asTransactions {
		return dbos.RunAsTransaction(ctx, w.source, func(ctx context.Context, tx dbos.Tx) (int, error) {
			o.work()
			_, err := tx.Exec(ctx, sql, args...)
			return o.Step + 1, err
		})
	}
	return dbos.RunAsStep(ctx, func(ctx context.Context) (int, error) {
		o.work()
		w.setup.callProvider()
		_, err := w.pool.Exec(ctx, sql, args...)
		return o.Step + 1, err
	})
}

var stockTablesSQL = fmt.Sprintf(`
CREATE TABLE stock (sku text PRIMARY KEY, reserved int NOT NULL DEFAULT 0 CHECK (reserved <= %d));
CREATE TABLE reservations (id text, sku text, PRIMARY KEY (id, sku));
INSERT INTO stock (sku) SELECT n::text FROM generate_series(0, %d) n;
ANALYZE stock`, stockLevel, catalogSize-1)

const (
	// reserveSQL takes effect once, even if DBOS repeats the step.
	reserveSQL = `
WITH new AS (INSERT INTO reservations VALUES ($1, $2) ON CONFLICT DO NOTHING RETURNING sku)
UPDATE stock SET reserved = reserved + 1 WHERE sku = (SELECT sku FROM new)`

	dbosBasketCountSQL = `
SELECT (SELECT count(*) FROM dbos.workflow_status WHERE status = 'SUCCESS'),
       (SELECT sum(reserved) FROM stock) + (SELECT count(*) FROM order_payments)`
)
