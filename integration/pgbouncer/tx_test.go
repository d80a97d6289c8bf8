//go:build unix

package pgbouncer

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

func TestTxAndEventTableBehindPooler(t *testing.T) {
	type deposit struct{ Cents int64 }
	url := serve(t)
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	_, err = postgres.DetectPooler(ctx, cfg)
	check(t, err)
	pool, view := livetest.Connect(t, cfg), scaledView("totals", 1, false)
	db := stdlib.OpenDB(*cfg.ConnConfig)
	defer db.Close()

	app := daybook.New(pool, daybook.Config{})
	accounts := daybook.Aggregate(app, aggregate.Define("account", func(n int64, e deposited) int64 { return n + e.Cents },
		eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))))
	daybook.Command(app, "account.deposit", accounts, func(c deposit, _ int64) ([]deposited, error) { return []deposited{deposited(c)}, nil })
	app.Project(view)
	table := app.EventTable("events", 1)
	check(t, app.Migrate(ctx))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })

	send := func(cents int64, want error, end func(*sql.Tx) error) eventstore.Token {
		tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		check(t, err)
		reply, err := app.WithSQLTx(tx).Send(ctx, "a", deposit{cents}, bus.WithKey("once"))
		if !errors.Is(err, want) {
			t.Fatalf("got %v, want %v", err, want)
		}
		check(t, end(tx))
		return reply.Token
	}
	send(1, nil, (*sql.Tx).Rollback)
	send(10, nil, (*sql.Tx).Commit)
	token := send(10, bus.ErrDuplicate, (*sql.Tx).Rollback) // repeats the outcome

	if row, err := view.Get(ctx, pool, "a", projection.AtLeast(token)); err != nil || row.Cents != 10 {
		t.Errorf("view: got %d, %v; want 10", row.Cents, err)
	}
	check(t, projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, token, table))
	var payloads string
	check(t, pool.QueryRow(ctx, "SELECT jsonb_agg(payload)::text FROM readmodels.events").Scan(&payloads))
	if want := `[{"Cents": 10}]`; payloads != want {
		t.Errorf("event table: got %s, want %s", payloads, want)
	}
}
