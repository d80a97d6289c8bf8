package pgsql

import (
	"cmp"
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Batcher is a [DB] that sends every statement as a batch.
type Batcher func(context.Context, *pgx.Batch) pgx.BatchResults

// SendBatch calls send.
func (send Batcher) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	return send(ctx, b)
}

// Query runs a query. Closing or exhausting the rows closes the batch.
func (send Batcher) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	rows := &batchRows{results: send.one(ctx, sql, args)}
	if rows.Rows, rows.err = rows.results.Query(); rows.err != nil {
		rows.Close()
	}
	return rows, rows.err
}

// QueryRow runs a query. Scanning the row closes the batch.
func (send Batcher) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return batchRow{send.one(ctx, sql, args)}
}

// Exec runs a statement.
func (send Batcher) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	results := send.one(ctx, sql, args)
	tag, err := results.Exec()
	return tag, cmp.Or(err, results.Close())
}

func (send Batcher) one(ctx context.Context, sql string, args []any) pgx.BatchResults {
	if len(args) > 0 {
		if _, ok := args[0].(pgx.QueryExecMode); ok { // a batch always uses the mode of the pool
			args = args[1:]
		}
	}
	b := &pgx.Batch{}
	b.Queue(sql, args...)
	return send(ctx, b)
}

// SendBetween sends b after the statement first and before the statements last. The results start with the first
// statement of b.
func SendBetween(ctx context.Context, db DB, first string, b *pgx.Batch, last ...string) pgx.BatchResults {
	all := &pgx.Batch{}
	all.Queue(first)
	all.QueuedQueries = append(all.QueuedQueries, b.QueuedQueries...)
	for _, sql := range last {
		all.Queue(sql)
	}
	results := db.SendBatch(ctx, all)
	_, _ = results.Exec() // every later call returns the error again
	return results
}

// OnClose returns results that call release when they are first closed.
func OnClose(results pgx.BatchResults, release func()) pgx.BatchResults {
	return heldBatch{results, sync.OnceFunc(release)}
}

type heldBatch struct {
	pgx.BatchResults
	release func()
}

func (b heldBatch) Close() error {
	defer b.release()
	return b.BatchResults.Close()
}

// batchRow is the row of a batch with one statement. Scanning it closes the batch.
type batchRow struct{ results pgx.BatchResults }

func (r batchRow) Scan(dest ...any) error {
	return cmp.Or(r.results.QueryRow().Scan(dest...), r.results.Close())
}

// batchRows are the rows of a batch with one statement. Closing or exhausting them closes the batch.
type batchRows struct {
	pgx.Rows
	results pgx.BatchResults
	err     error
}

func (r *batchRows) Close() {
	if r.results != nil {
		r.Rows.Close()
		r.err, r.results = cmp.Or(r.err, r.results.Close()), nil
	}
}

func (r *batchRows) Next() bool {
	if r.Rows.Next() {
		return true
	}
	r.Close()
	return false
}

// Err also returns the error of a failed commit.
func (r *batchRows) Err() error { return cmp.Or(r.Rows.Err(), r.err) }
