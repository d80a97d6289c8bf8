// Quickstart handles two commands and reads the result from a view.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

func main() {
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		log.Fatal("set DAYBOOK_DATABASE_URL to the URL of a PostgreSQL database")
	}
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		log.Fatal(err)
	}
	defer pool.Close()
	if err := run(ctx, pool); err != nil {
		log.Fatal(err)
	}
}

// region run

func run(ctx context.Context, pool *pgxpool.Pool) error {
	// Create the tables. In production this is a deployment step.
	if err := postgres.Migrate(ctx, pool, postgres.MigrateConfig{}); err != nil {
		return err
	}
	if err := projection.Install(ctx, pool, Balances); err != nil {
		return err
	}

	store, err := postgres.New(ctx, pool, postgres.Config{})
	if err != nil {
		return err
	}
	defer store.Close()
	runner, err := projection.NewRunner(pool, store.Log(), projection.Config{}, Balances)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return store.Run(ctx) })  // notifications and maintenance
	g.Go(func() error { return runner.Run(ctx) }) // keeps the view up to date
	g.Go(func() error { defer stop(); return work(ctx, pool, store) })
	return g.Wait()
}

func work(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	accounts := aggregate.NewRepository(store, AccountType)
	result, err := accounts.Handle(ctx, "ada", Deposit{Cents: 100}.Decide)
	if err != nil {
		return err
	}
	_, err = accounts.Handle(ctx, "ada", Withdraw{Cents: 50_000}.Decide)
	fmt.Println("withdrawal:", err)

	// The token makes the read wait until the view includes the deposit.
	row, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(result.Token), projection.Within(30*time.Second))
	if err != nil {
		return err
	}
	fmt.Println("balance:", row.Cents)
	return nil
}

// endregion
