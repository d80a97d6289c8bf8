package main

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/projection"
)

// migrate installs a release of the program that has the given projections.
func migrate(ctx context.Context, pool *pgxpool.Pool, projections ...projection.Definition) (*daybook.App, error) {
	app := daybook.New(pool, daybook.Config{})
	accounts := daybook.Aggregate(app, AccountType)
	daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
	daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide)
	app.Project(projections...)
	return app, app.Migrate(ctx)
}

// build installs projections and returns once they have processed every event committed so far.
func build(ctx context.Context, pool *pgxpool.Pool, projections ...projection.Definition) error {
	app, err := migrate(ctx, pool, projections...)
	if err != nil {
		return err
	}
	return app.Run(ctx, app.WaitIdle)
}

// The test switches versions manually. A reader of the SQL view sees complete data after every step.
func TestRebuildBesideTheOldVersion(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := runOnEmptyDatabase(t)
	next := Balances
	next.Version, next.CompatibleWith = 2, 1
	exec := func(sql string) func() { return func() { execSQL(t, pool, sql) } }
	for i, step := range []func(){
		exec("CREATE VIEW readmodels.balance_live AS SELECT key, cents FROM readmodels.balance_v1"),
		func() { _, err := migrate(ctx, pool, next); check(t, err) },
		func() { check(t, build(ctx, pool, next)) },
		exec("CREATE OR REPLACE VIEW readmodels.balance_live AS SELECT key, cents FROM readmodels.balance_v2"),
		exec("DROP TABLE readmodels.balance_v1"),
		exec("DELETE FROM daybook.consumers WHERE consumer = 'balance' AND version = 1"),
	} {
		step()
		if got := queryInt(t, pool, "SELECT cents FROM readmodels.balance_live"); got != 100 {
			t.Fatalf("step %d: balance %d, want 100", i+1, got)
		}
	}
}

func TestHandlerProjection(t *testing.T) {
	t.Parallel()
	deposits := projection.Projection{
		Name: "deposits", Version: 1, ForeignTables: true, Effects: projection.FromNow, Events: Events,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE readmodels.deposits_v1 (account text, cents bigint)")
			return err
		},
		Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Deposited]) error {
				_, err := tx.Exec(ctx, "INSERT INTO readmodels.deposits_v1 VALUES ($1, $2)", e.Stream.ID, e.Payload.Cents)
				return err
			}),
		},
	}
	pool := runOnEmptyDatabase(t)
	check(t, build(t.Context(), pool, Balances, deposits))
	deposits.Version = 2
	if err := build(t.Context(), pool, Balances, deposits); err == nil {
		t.Error("version 2 was built on the table of version 1")
	}
	if got := queryInt(t, pool, "SELECT sum(cents)::bigint FROM readmodels.deposits_v1"); got != 100 {
		t.Errorf("sum %d, want 100", got)
	}
}
