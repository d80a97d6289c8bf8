package commands

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// restLimit is how long a short transaction may stand still between two statements, where no lease says less.
const restLimit = 10 * time.Second

// brief are the options of a short transaction. What it locks, others need: the server ends it when this process stands
// still, or is gone without a word.
func brief(rest time.Duration) pgx.TxOptions {
	if rest <= 0 || rest > restLimit {
		rest = restLimit
	}
	return pgx.TxOptions{BeginQuery: fmt.Sprintf(
		"BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL idle_in_transaction_session_timeout = %d", rest.Milliseconds())}
}

// indexPlansSQL makes the statements of a transaction keep their plans, and read by index even if a table was empty then.
const indexPlansSQL = `
SELECT set_config('plan_cache_mode', 'force_generic_plan', true), set_config('enable_seqscan', 'off', true),
       set_config('enable_bitmapscan', 'off', true), set_config('jit', 'off', true)`

// send runs the statements that queue adds in a transaction of one round trip.
func (d *Dispatcher) send(ctx context.Context, db *pgxpool.Pool, queue func(*pgx.Batch)) error {
	ctx, cancel := d.latency.WithTimeout(ctx, max(d.cfg.Lease, restLimit))
	defer cancel()
	b := &pgx.Batch{}
	b.Queue("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE")
	b.Queue(indexPlansSQL)
	queue(b)
	b.Queue("COMMIT")
	return db.SendBatch(ctx, b).Close()
}

func (d *Dispatcher) expand(sql string) string { return pgsql.Expand(sql, d.schema) }

// into collects the rows of a queued statement.
func into[T any](all *[]T, scan pgx.RowToFunc[T]) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*all, err = pgx.CollectRows(rows, scan)
		return err
	}
}
