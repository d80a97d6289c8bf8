package handlertx

import (
	"context"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Tap is a transaction that records the statements of handlers before they are sent, and may rewrite them. [Reads] and
// [Tap.Distinguish] use it.
type Tap struct {
	pgsql.Intercepted
	*tapState // shared with its savepoints
}

type tapState struct {
	statements map[string]struct{}
	variant    *variant // nil outside Distinguish

	mu      sync.Mutex // a handler may pass its context to other goroutines
	sources []string   // see NoteRead
	reads   []string   // those of the sources that are projections, and that a handler has read outside a command
}

// NewTap wraps the transaction of one batch.
func NewTap(tx pgx.Tx) *Tap {
	state := &tapState{statements: map[string]struct{}{}}
	return state.wrap(tx)
}

func (t *tapState) wrap(tx pgx.Tx) *Tap { return &Tap{pgsql.Intercepted{Tx: tx, By: t}, t} }

func (*tapState) Use() {}

func (t *tapState) Statement(sql string, args []any) (string, []any) {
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
	return t.wrap(savepoint), nil
}

// CopyFrom implements [pgx.Tx].
func (t *Tap) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource) (int64, error) {
	return copyRows(ctx, t.Tx, table, columns, tappedRows{rows, t, "COPY " + table.Sanitize()})
}

type tappedRows struct {
	pgx.CopyFromSource
	tap *Tap
	sql string
}

func (r tappedRows) Values() ([]any, error) {
	values, err := r.CopyFromSource.Values()
	_, values = r.tap.Statement(r.sql, values)
	return values, err
}
