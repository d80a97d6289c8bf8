package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// maxIdleInTx is how long a short transaction may be idle between two statements. A shorter lease lowers the limit.
const maxIdleInTx = 10 * time.Second

// shortTxOptions returns the options of a transaction that the server aborts after idleTimeout without a statement.
// This releases its locks if the process freezes or disappears.
func shortTxOptions(idleTimeout time.Duration) pgx.TxOptions {
	if idleTimeout <= 0 || idleTimeout > maxIdleInTx {
		idleTimeout = maxIdleInTx
	}
	return pgx.TxOptions{BeginQuery: fmt.Sprintf(
		"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL idle_in_transaction_session_timeout = %d", idleTimeout.Milliseconds())}
}

// indexPlansSQL makes the transaction use cached generic plans that read by index, even if a table was empty when the
// plan was made.
const indexPlansSQL = `
SELECT set_config('plan_cache_mode', 'force_generic_plan', true), set_config('enable_seqscan', 'off', true),
       set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`

// sendBatch runs the statements that queue adds in one transaction and one round trip.
func (d *Dispatcher) sendBatch(ctx context.Context, db *pgxpool.Pool, queue func(*pgx.Batch)) error {
	ctx, cancel := d.latency.WithTimeout(ctx, max(d.cfg.Lease, maxIdleInTx))
	defer cancel()
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE")
	b.Queue(indexPlansSQL)
	queue(b)
	b.Queue("COMMIT")
	return db.SendBatch(ctx, b).Close()
}

func (d *Dispatcher) expand(sql string) string { return pgsql.Expand(sql, d.schema) }

// query runs one statement with sendBatch, and passes its rows to read.
func (d *Dispatcher) query(ctx context.Context, db *pgxpool.Pool, read func(pgx.Rows) error, sql string, args ...any) error {
	return d.sendBatch(ctx, db, func(b *pgx.Batch) { b.Queue(d.expand(sql), args...).Query(read) })
}

// collectInto returns a callback that collects the only column of a query in all.
func collectInto[T any](all *[]T) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*all, err = pgx.CollectRows(rows, pgx.RowTo[T])
		return err
	}
}
