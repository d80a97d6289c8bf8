// Quickstart handles two commands and reads the result from a view.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

func main() {
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		log.Fatal("set DAYBOOK_DATABASE_URL to a PostgreSQL URL; in a clone of Daybook: export DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url)")
	}
	ctx := context.Background()
	pool, err := connect(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	if err := run(ctx, pool); err != nil {
		log.Fatal(err)
	}
}

// connect returns a pool that works on a direct connection and behind a pooler such as PgBouncer.
func connect(ctx context.Context, url string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	if _, err := postgres.DetectPooler(ctx, config); err != nil {
		return nil, err
	}
	return pgxpool.NewWithConfig(ctx, config)
}

// region run

func register(app *daybook.App) {
	accounts := daybook.Aggregate(app, AccountType)
	daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
	daybook.Command(app, "account.withdraw", accounts, Withdraw.Decide)
	app.Project(Balances)
}

func run(ctx context.Context, pool *pgxpool.Pool) error {
	app := daybook.New(pool, daybook.Config{})
	register(app)
	if err := app.Migrate(ctx); err != nil { // in production, a deployment step
		return err
	}
	// Run keeps the view up to date until work returns.
	return app.Run(ctx, func(ctx context.Context) error { return work(ctx, app, pool) })
}

func work(ctx context.Context, app *daybook.App, pool *pgxpool.Pool) error {
	reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
	if err != nil {
		return err
	}
	_, err = app.Send(ctx, "ada", Withdraw{Cents: 50_000})
	fmt.Println("withdrawal:", err)

	// The token makes the read wait until the view includes the deposit.
	row, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(reply.Token), projection.Within(30*time.Second))
	if err != nil {
		return err
	}
	fmt.Println("balance:", row.Cents)
	return nil
}

// endregion
