package pgsql

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Interceptor sees what user code does with a transaction.
type Interceptor interface {
	// Use is called before each use of the connection, except to prepare a statement or to end the transaction.
	Use()
	// Statement returns the statement to send in place of the given one.
	Statement(sql string, args []any) (string, []any)
}

// Intercepted is a [pgx.Tx] that passes its uses, and those of its savepoints, to an interceptor. It allocates nothing
// for a statement.
type Intercepted struct {
	pgx.Tx
	By Interceptor
}

func (t *Intercepted) used() pgx.Tx {
	t.By.Use()
	return t.Tx
}

func (t *Intercepted) Begin(ctx context.Context) (pgx.Tx, error) {
	savepoint, err := t.used().Begin(ctx)
	if err != nil {
		return nil, err
	}
	return &Intercepted{savepoint, t.By}, nil
}

func (t *Intercepted) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	sql, args = t.By.Statement(sql, args)
	return t.used().Exec(ctx, sql, args...)
}

func (t *Intercepted) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	sql, args = t.By.Statement(sql, args)
	return t.used().Query(ctx, sql, args...)
}

func (t *Intercepted) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	sql, args = t.By.Statement(sql, args)
	return t.used().QueryRow(ctx, sql, args...)
}

func (t *Intercepted) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	for _, q := range b.QueuedQueries {
		q.SQL, q.Arguments = t.By.Statement(q.SQL, q.Arguments)
	}
	return t.used().SendBatch(ctx, b)
}

func (t *Intercepted) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	return t.used().CopyFrom(ctx, table, columns, rows)
}

func (t *Intercepted) LargeObjects() pgx.LargeObjects { return t.used().LargeObjects() }

func (t *Intercepted) Conn() *pgx.Conn { return t.used().Conn() }
