// Account deposits and withdraws money. It shows a read model catching up, and a second one built from history.
//
//	DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url) go run ./examples/account
//
// Each run uses a new account.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "account:", err)
		os.Exit(1)
	}
}

func start(ctx context.Context) error {
	url := os.Getenv("DAYBOOK_DATABASE_URL")
	if url == "" {
		return errors.New("set DAYBOOK_DATABASE_URL to a PostgreSQL URL; in a clone of Daybook: export DAYBOOK_DATABASE_URL=$(go run ./cmd/dev url)")
	}
	pool, err := connect(ctx, url)
	if err != nil {
		return err
	}
	defer pool.Close()
	return run(ctx, pool, uuid.NewString(), os.Stdout)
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

// newApp returns an App with the account and the views.
func newApp(pool *pgxpool.Pool, views ...projection.Definition) (*daybook.App, *aggregate.Repository[Account, Event]) {
	app := daybook.New(pool, daybook.Config{Schema: storeSchema})
	app.Project(views...)
	return app, daybook.Aggregate(app, Type)
}

func run(ctx context.Context, pool *pgxpool.Pool, accountID string, out io.Writer) error {
	app, accounts := newApp(pool, Balances) // it is never run, so it updates no view
	defer app.Close()
	if err := app.Migrate(ctx); err != nil {
		return err
	}

	var tokens []eventstore.Token
	for _, decide := range []func(Account) ([]Event, error){Deposit(100), Withdraw(30), Withdraw(500), Withdraw(15)} {
		result, err := accounts.Handle(ctx, accountID, decide) // loads the state, decides and appends
		switch {
		case errors.Is(err, ErrRejected):
			fmt.Fprintln(out, err) // nothing was written
		case err != nil:
			return err
		default:
			fmt.Fprintf(out, "#%d, balance %d\n", result.Version, result.State.Balance)
			tokens = append(tokens, result.Token)
		}
		if result.Version == 1 { // the workers stop after the first deposit
			if err := catchUp(ctx, pool, Balances); err != nil {
				return err
			}
		}
	}
	compare := func(version int) error {
		read, err := Balances.Get(ctx, pool, accountID, projection.AtLeast(tokens[version-1])) // waits for the token
		written, loadErr := accounts.Load(ctx, accountID)
		if err := errors.Join(err, loadErr); err != nil {
			return err
		}
		fmt.Fprintf(out, "read model at #%d: %d, write side: %d\n", version, read, written.State.Balance)
		return nil
	}
	if err := compare(1); err != nil { // the read model lags behind the log
		return err
	}

	// The workers return with a new read model, which replays the log.
	if err := catchUp(ctx, pool, Balances, Withdrawals); err != nil {
		return err
	}
	if err := compare(3); err != nil {
		return err
	}
	var lines []string
	for row, err := range Withdrawals.All(ctx, pool) {
		if err != nil {
			return err
		}
		if row.Key.Account == accountID {
			lines = append(lines, fmt.Sprintf("#%d %d", row.Key.Version, row.State))
		}
	}
	fmt.Fprintln(out, "withdrawals", strings.Join(lines, ", "))

	account, err := accounts.Load(ctx, accountID)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "state {balance %d, version %d}\n", account.State.Balance, account.Version)
	return nil
}

// catchUp runs workers only until the views are up to date, to make the lag visible. A service keeps its App running.
func catchUp(ctx context.Context, pool *pgxpool.Pool, views ...projection.Definition) error {
	workers, _ := newApp(pool, views...)
	if err := workers.Migrate(ctx); err != nil {
		return err
	}
	return workers.Run(ctx, workers.WaitIdle)
}
