package handlertx

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Tap is a transaction that records the statements of handlers before they are sent, and may rewrite them. [Reads] and
// [Tap.Distinguish] use it.
type Tap struct {
	pgx.Tx
	*tapState // shared with its savepoints
}

type tapState struct {
	statements map[string]struct{}
	variant    *variant // nil outside Distinguish

	mu      sync.Mutex // a handler may pass its context to other goroutines
	sources []string   // see NoteRead
}

// NewTap wraps the transaction of one batch.
func NewTap(tx pgx.Tx) *Tap { return &Tap{tx, &tapState{statements: map[string]struct{}{}}} }

func (t *Tap) intercept(sql string, args []any) (string, []any) {
	t.statements[sql] = struct{}{}
	if t.variant == nil {
		return sql, args
	}
	return t.variant.statement(sql, args)
}

// Begin implements [pgx.Tx].
func (t *Tap) Begin(ctx context.Context) (pgx.Tx, error) {
	savepoint, err := t.Tx.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &Tap{savepoint, t.tapState}, nil
}

// Exec implements [pgx.Tx].
func (t *Tap) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	sql, args = t.intercept(sql, args)
	return t.Tx.Exec(ctx, sql, args...)
}

// Query implements [pgx.Tx].
func (t *Tap) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	sql, args = t.intercept(sql, args)
	return t.Tx.Query(ctx, sql, args...)
}

// QueryRow implements [pgx.Tx].
func (t *Tap) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	sql, args = t.intercept(sql, args)
	return t.Tx.QueryRow(ctx, sql, args...)
}

// SendBatch implements [pgx.Tx].
func (t *Tap) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	for _, q := range b.QueuedQueries {
		q.SQL, q.Arguments = t.intercept(q.SQL, q.Arguments)
	}
	return t.Tx.SendBatch(ctx, b)
}

// CopyFrom implements [pgx.Tx].
func (t *Tap) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	return t.Tx.CopyFrom(ctx, table, columns, tappedRows{rows, t, "COPY " + table.Sanitize()})
}

type tappedRows struct {
	pgx.CopyFromSource
	tap *Tap
	sql string
}

func (r tappedRows) Values() ([]any, error) {
	values, err := r.CopyFromSource.Values()
	_, values = r.tap.intercept(r.sql, values)
	return values, err
}
