package main

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestHandlerTablesHoldEachEventOnce(t *testing.T) {
	t.Parallel()
	// region handlers
	deposits := projection.Projection{
		Name: "deposits", Version: 1, Events: Events,
		Tables: []string{"deposits"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE deposits (account text, cents bigint)")
			return err
		},
		Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Deposited]) error {
				projection.Queue(ctx, "INSERT INTO deposits VALUES ($1, $2)", e.Stream.ID, e.Payload.Cents)
				return nil
			}),
		},
	}
	// endregion
	deposits.Effects = projection.FromNow // the store already has a deposit
	pool := runOnEmptyDatabase(t)
	for ; deposits.Version <= 2; deposits.Version++ {
		check(t, build(t.Context(), pool, Balances, deposits))
		if got := queryInt(t, pool, "SELECT sum(cents)::bigint FROM readmodels.deposits"); got != 100 {
			t.Errorf("version %d: sum %d, want 100", deposits.Version, got)
		}
	}
}

func rebuildBalances(ctx context.Context, pool *pgxpool.Pool) error {
	// region admin
	ops := admin.New(pool, "") // the default schema
	if err := ops.Rebuild(ctx, "balance"); err != nil {
		return err
	}
	return ops.Wait(ctx, "balance", nil)
	// endregion
}

func waitForBalances(ctx context.Context, db *sql.DB, token eventstore.Token) error {
	// region sql
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Raw(func(driver any) error {
		waiter := projection.NewWaiter(driver.(*stdlib.Conn).Conn(), projection.WaiterConfig{})
		return waiter.WaitFor(ctx, token, Balances)
	})
	// endregion
}

func TestRebuildRestoresADamagedRow(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, register)
	ctx, pool := t.Context(), app.Pool
	reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
	check(t, err)
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	token, cursor := reply.Token, ""
	check(t, waitForBalances(ctx, db, token))
	execSQL(t, pool, "UPDATE readmodels.balance_v1 SET cents = 99")
	check(t, rebuildBalances(ctx, pool))

	// region find
	page, err := Balances.Find(ctx, pool, projection.Query{
		Where: map[string]any{
			"cents": projection.Range{Min: 100, Below: 500},
			"key":   projection.Prefix("a"),
		},
		OrderBy: []string{"-cents", "key"},
		Limit:   20,
		After:   cursor, // "" for the first page
	}, projection.AtLeast(token))
	// endregion
	if err != nil || len(page.Rows) != 1 || page.Rows[0].Key != "ada" {
		t.Errorf("page %+v, %v; want the row of ada", page, err)
	}

	// region totals
	q := projection.Query{Where: map[string]any{"cents": projection.Range{Min: 100}}, Limit: 20}
	accounts, err := Balances.Count(ctx, pool, q, projection.AtLeast(token))
	// endregion
	check(t, err)
	// region totals
	var cents int64
	err = Balances.Sum(ctx, pool, q, "cents", &cents, projection.AtLeast(token))
	// endregion
	if err != nil || accounts != 1 || cents != 100 {
		t.Errorf("%d accounts with %d cents, %v; want 1 with 100", accounts, cents, err)
	}
}
