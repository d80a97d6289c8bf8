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

func run(ctx context.Context, pool *pgxpool.Pool, accountID string, out io.Writer) error {
	app := daybook.New(pool, daybook.Config{Schema: storeSchema})
	defer app.Close()
	accounts := daybook.Aggregate(app, Type)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	store, err := app.Open(ctx)
	if err != nil {
		return err
	}

	// region readme-run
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
	}
	for _, n := range []int{1, 3} {
		// A read model lags behind the log. Apply the events up to version n, and compare it with the aggregate.
		if err := catchUp(ctx, pool, store, tokens[n-1], Balances); err != nil {
			return err
		}
		read, err := Balances.Get(ctx, pool, accountID, projection.AtLeast(tokens[n-1])) // waits for the token
		written, loadErr := accounts.Load(ctx, accountID)
		if err := errors.Join(err, loadErr); err != nil {
			return err
		}
		fmt.Fprintf(out, "read model at #%d: %d, write side: %d\n", n, read, written.State.Balance)
	}
	// endregion

	// A new read model, added afterwards, replays the log.
	if err := catchUp(ctx, pool, store, tokens[2], Withdrawals); err != nil {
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

// catchUp applies the log up to a token, to make the lag visible. A service calls App.Project and App.Run instead.
func catchUp(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store, to eventstore.Token, view projection.Definition) error {
	if err := projection.Install(ctx, pool, view); err != nil {
		return err
	}
	runner, err := projection.NewRunner(pool, store.Log(), projection.Config{}, view)
	if err != nil {
		return err
	}
	return runner.CatchUp(ctx, to)
}
