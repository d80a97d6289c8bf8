package projection

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestQueueKeepsOrderAndFollowsSavepoints(t *testing.T) {
	t.Parallel()
	p := revenueBy(1, "CREATE TABLE revenue (cents bigint, n serial)", "", "revenue")
	p.Handlers = []Handler{Handle(func(ctx context.Context, tx pgx.Tx, _ Event[added]) error {
		const insert = "INSERT INTO revenue VALUES ($1)"
		Queue(ctx, insert, 1)
		_ = pgx.BeginFunc(ctx, tx, func(pgx.Tx) error {
			Queue(ctx, insert, -1)
			return errors.New("undo")
		})
		sp, err := tx.Begin(ctx)
		if err != nil {
			return err
		}
		defer func() { _ = sp.Rollback(ctx) }() // must not discard later statements
		Queue(ctx, insert, 2)
		committed := sp.Commit(ctx)
		Queue(ctx, insert, 3)
		_, copied := tx.CopyFrom(ctx, pgx.Identifier{"revenue"}, []string{"cents"}, pgx.CopyFromRows([][]any{{4}}))
		Queue(ctx, insert, 5)
		var next int64
		rows, _ := tx.Query(ctx, "SELECT generate_series((SELECT max(cents) + 1 FROM revenue), 1500)")
		_, read := pgx.ForEachRow(rows, []any{&next}, func() error { // queues more than fits in one round trip, while the connection is busy
			Queue(ctx, insert, next)
			return nil
		})
		return errors.Join(committed, copied, read)
	})}
	w := newFixture(t, p)
	livetest.Check(t, w.runner(Config{Attempts: 1}, p).catchUp(t.Context(), w.append("a", added{})))
	got := livetest.QueryColumn[int](t, w.pool, "SELECT cents FROM readmodels.revenue ORDER BY n")
	if len(got) != 1500 || got[0] != 1 || !slices.IsSorted(got) {
		t.Errorf("got %v, want 1 to 1500", got)
	}
}

func TestQueuedFailureParksItsOwnEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, fail := range map[string]func(context.Context){
		"constraint": func(ctx context.Context) { Queue(ctx, addRevenue, nil, 1) },
		"syntax":     func(ctx context.Context) { Queue(ctx, "INSERT revenue") },
		"argument":   func(ctx context.Context) { Queue(ctx, addRevenue, "bad", struct{}{}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := revenueBy(1, createRevenue, "")
			p.Handlers = []Handler{Handle(func(ctx context.Context, tx pgx.Tx, e Event[added]) (err error) {
				Queue(ctx, addRevenue, e.Stream.ID, e.Payload.N)
				switch e.Stream.ID {
				case "bad":
					fail(ctx)
				case "last": // sends the statements of earlier events
					_, err = tx.Exec(ctx, "SELECT 1")
				}
				return err
			})}
			w := newFixture(t, p)
			w.append("first", added{1})
			w.append("bad", added{10})
			token := w.append("last", added{100})
			w.start(w.runner(Config{Attempts: 1}, p))
			w.wait(token, p)
			w.wantRevenue("revenue", 101)
			if got := livetest.QueryColumn[string](t, w.pool, "SELECT sequence FROM daybook.parked"); !slices.Equal(got, []string{"test-bad"}) {
				t.Errorf("parked keys are %q, want only test-bad", got)
			}
		})
	}
}

func TestHandlerVersionsShareNoCachedStatements(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.exec("CREATE SCHEMA IF NOT EXISTS readmodels")
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		for schema, amount := range map[string]any{"smallint": 1, "text": "many"} {
			livetest.Check(t, handlertx.CreateSchema(t.Context(), tx, "daybook", schema, nil, func(ctx context.Context, tx pgx.Tx) error {
				livetest.Exec(t, tx, "CREATE TABLE revenue (cents "+schema+")")
				livetest.QueryValue[any](t, tx, "INSERT INTO revenue VALUES ($1) RETURNING cents", amount)
				_, err := tx.CopyFrom(ctx, pgx.Identifier{"revenue"}, []string{"cents"}, pgx.CopyFromRows([][]any{{amount}}))
				return err
			}))
		}
		return nil
	}))
	w.wantRevenue(`"smallint".revenue`, 2)
}
