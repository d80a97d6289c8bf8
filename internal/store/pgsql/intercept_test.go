package pgsql_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// echoTx keeps its last statement, and is its own savepoint.
type echoTx struct {
	pgx.Tx
	last string
}

func (e *echoTx) Begin(context.Context) (pgx.Tx, error) { return e, nil }

func (e *echoTx) Exec(_ context.Context, sql string, _ ...any) (pgconn.CommandTag, error) {
	e.last = sql
	return pgconn.CommandTag{}, nil
}

type rewriter struct{ uses int }

func (r *rewriter) Use() { r.uses++ }

func (*rewriter) Statement(_ string, args []any) (string, []any) { return "rewritten", args }

// The test is not parallel, because it counts allocations.
func TestInterceptedSavepointAllocatesNothingPerStatement(t *testing.T) {
	ctx := t.Context()
	var inner echoTx
	var by rewriter
	savepoint, err := (&pgsql.Intercepted{Tx: &inner, By: &by}).Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	args := []any{1}
	const runs = 1000
	allocs := testing.AllocsPerRun(runs, func() { _, _ = savepoint.Exec(ctx, "original", args...) })
	if allocs != 0 || inner.last != "rewritten" || by.uses != runs+2 { // Begin, and the run that warms up
		t.Errorf("%v allocations, last statement %q, %d uses", allocs, inner.last, by.uses)
	}
}
