package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

// The test replaces os.Stdout, so it must not run in parallel.
func TestRunOutput(t *testing.T) {
	pool := pgtest.New(t)
	out, err := os.Create(filepath.Join(t.TempDir(), "stdout"))
	check(t, err)
	defer out.Close()
	stdout := os.Stdout
	os.Stdout = out
	err = errors.Join(run(t.Context(), pool), run(t.Context(), pool))
	os.Stdout = stdout
	check(t, err)

	const want = `withdrawal: insufficient funds
balance: 100
withdrawal: insufficient funds
balance: 200
`
	got, err := os.ReadFile(out.Name())
	check(t, err)
	if string(got) != want {
		t.Errorf("got output\n%s\nwant\n%s", got, want)
	}
}

func readBalance(r *http.Request, pool *pgxpool.Pool, timeout time.Duration) (Balance, error) {
	// region token
	token, err := eventstore.ParseToken(r.Header.Get("Consistency-Token"))
	if err != nil {
		return Balance{}, err
	}
	return Balances.Get(r.Context(), pool, r.PathValue("id"), projection.AtLeast(token), projection.Within(timeout))
	// endregion
}

func TestQuickstart(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pool := runOnEmptyDatabase(t)
	app := daybook.New(pool, daybook.Config{})
	register(app)
	store := app.Store()
	result, err := aggregate.NewRepository(store, AccountType).Handle(ctx, "ada", Withdraw{Cents: 30}.Decide)
	if err != nil || result.State.Balance != 70 || result.Version != 2 {
		t.Fatalf("got %+v, %v; want 70 at version 2", result, err)
	}

	request := httptest.NewRequestWithContext(ctx, http.MethodGet, "/balances/ada", nil)
	request.SetPathValue("id", "ada")
	request.Header.Set("Consistency-Token", result.Token.String())
	defer startWorker(t, func(ctx context.Context) error { return app.Run(ctx) })()
	if row, err := readBalance(request, pool, time.Minute); err != nil || row.Cents != 70 {
		t.Errorf("row %+v, %v; want 70", row, err)
	}

	// region replay
	rows, err := Balances.Replay(store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}))
	// endregion
	if err != nil || rows["ada"].Cents != 70 {
		t.Errorf("replay: got %v, %v; want 70 for ada", rows, err)
	}
}

func TestIdempotencyKey(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	accounts := aggregate.NewRepository(memory.New(memory.Config{}), AccountType)
	send := func(key string, command Withdraw, body []byte) (bool, error) {
		// region key
		result, err := accounts.Handle(ctx, "ada", command.Decide,
			aggregate.WithIdempotencyKey(key, aggregate.ForRequest(body)),
			aggregate.Refuses("insufficient_funds", ErrFunds))
		// endregion
		return result.Repeated, err
	}
	for _, want := range []bool{false, true} {
		if repeated, err := send("rent", Withdraw{Cents: 40}, []byte("40")); repeated != want || !errors.Is(err, ErrFunds) {
			t.Errorf("repeated %v, %v; want %v and the refusal", repeated, err, want)
		}
	}
	var reused *eventstore.ReusedKeyError
	if _, err := send("rent", Withdraw{Cents: 41}, []byte("41")); !errors.As(err, &reused) {
		t.Errorf("key reused for another request: got %v, want a ReusedKeyError", err)
	}
}

// region decisions

func TestWithdraw(t *testing.T) {
	t.Parallel()
	given := aggregatetest.For(t, AccountType).Given(Deposited{Cents: 100})
	given.When(Withdraw{Cents: 40}.Decide).Then(Withdrawn{Cents: 40})
	given.When(Withdraw{Cents: 101}.Decide).ThenError(ErrFunds)
	given.When(Withdraw{Cents: -1}.Decide).ThenError(ErrAmount)
}

// endregion

// region views

func TestBalances(t *testing.T) {
	t.Parallel()
	// In memory.
	rows := projectiontest.Fold(t, Balances, projectiontest.In("account-ada", Deposited{Cents: 100}))
	if rows["ada"].Cents != 100 {
		t.Errorf("rows: %+v", rows)
	}
	// Through a real table, in the database of an empty App. The pool of postgrestest.New(t) works too.
	pool := daybooktest.Start(t, daybook.Config{}, func(*daybook.App) {}).Pool
	projectiontest.For(t, pool, Balances).
		Given("account-ada", Deposited{Cents: 100}, Withdrawn{Cents: 30}).
		Then(map[string]Balance{"ada": {Cents: 70}})
}

// endregion

// region app

func TestDepositReachesTheView(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, register)
	if _, err := app.Send(t.Context(), "ada", Deposit{Cents: 100}); err != nil {
		t.Fatal(err)
	}
	app.Settle(t)
	if row, err := Balances.Get(t.Context(), app.Pool, "ada"); err != nil || row.Cents != 100 {
		t.Errorf("row %+v, %v; want 100", row, err)
	}
}

// endregion
