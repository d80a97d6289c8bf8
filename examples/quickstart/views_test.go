package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// region key

type AccountDay struct{ Account, Day string }

type Spent struct{ Cents int64 }

func byDay(_ Withdrawn, from projection.Origin) AccountDay {
	return AccountDay{Account: from.Stream.ID, Day: from.RecordedAt.Format(time.DateOnly)}
}

var Spending = projection.View[AccountDay, Spent]{
	Name: "spending", Version: 1, Events: Events,
	Folds: []projection.Fold[AccountDay, Spent]{
		projection.By(byDay, func(s Spent, e Withdrawn) Spent { return Spent{s.Cents + e.Cents} }),
	},
	Indexes: [][]string{{"day", "cents"}},
}

// endregion

// region gone

var Funded = projection.View[string, Balance]{
	Name: "funded", Version: 1, Events: Events, Folds: Balances.Folds,
	Gone: func(b Balance) bool { return b.Cents == 0 },
}

// endregion

// region inline

var InlineBalances = projection.View[string, Balance]{
	Name: "inline_balance", Version: 1, Events: Events, Folds: Balances.Folds,
	Inline: true,
}

// endregion

// region read-in-handler

// keepRecord stores a deposit that exceeds all earlier ones of its account.
func keepRecord(ctx context.Context, tx pgx.Tx, e projection.Event[Deposited]) error {
	var record int64
	err := tx.QueryRow(ctx, "SELECT coalesce(max(cents), 0) FROM records WHERE account = $1", e.Stream.ID).Scan(&record)
	if err != nil {
		return err
	}
	if e.Payload.Cents > record {
		projection.Queue(ctx, "INSERT INTO records VALUES ($1, $2)", e.Stream.ID, e.Payload.Cents)
	}
	return nil
}

// endregion

var records = projection.Projection{
	Name: "records", Version: 1, Events: Events, Tables: []string{"records"},
	Handlers: []projection.Handler{projection.Handle(keepRecord)},
	Setup: func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "CREATE TABLE records (account text, cents bigint)")
		return err
	},
}

func countRecords(ctx context.Context, pool *pgxpool.Pool, token eventstore.Token) (int, error) {
	// region wait
	waiter := projection.NewWaiter(pool, projection.WaiterConfig{})
	if err := waiter.WaitFor(ctx, token, records); err != nil {
		return 0, err
	}
	var n int
	err := pool.QueryRow(ctx, "SELECT count(*) FROM readmodels.records WHERE account = $1", "ada").Scan(&n)
	// endregion
	return n, err
}

func getCents(ctx context.Context, pool *pgxpool.Pool, id string, token eventstore.Token) (int64, error) {
	// region get
	row, err := Balances.Get(ctx, pool, id, projection.AtLeast(token), projection.Within(30*time.Second))
	if errors.Is(err, projection.ErrNotFound) {
		return 0, errNoAccount
	}
	return row.Cents, err
	// endregion
}

func listSpending(ctx context.Context, pool *pgxpool.Pool, show func(account string, cents int64)) error {
	// region pages
	q := projection.Query{Where: map[string]any{"day": "2026-03-02"}, OrderBy: []string{"-cents"}, Limit: 50}
	for {
		page, err := Spending.Find(ctx, pool, q)
		if err != nil {
			return err
		}
		for _, row := range page.Rows {
			show(row.Key.Account, row.State.Cents)
		}
		if page.Next == "" {
			return nil
		}
		q.After = page.Next
	}
	// endregion
}

func listFunded(ctx context.Context, pool *pgxpool.Pool, show func(account string, cents int64)) error {
	// region all
	for row, err := range Funded.All(ctx, pool) {
		if err != nil {
			return err
		}
		show(row.Key, row.State.Cents)
	}
	// endregion
	return nil
}

func TestGuideViews(t *testing.T) {
	t.Parallel()
	app := daybooktest.StartAt(t, time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC), daybook.Config{}, func(app *daybook.App) {
		register(app)
		app.Project(Spending, Funded, InlineBalances, records)
	})
	ctx, pool := t.Context(), app.Pool
	send := func(id string, commands ...any) (token eventstore.Token) {
		for _, command := range commands {
			reply, err := app.Send(ctx, id, command)
			check(t, err)
			token = reply.Token
		}
		return token
	}
	send("bob", Deposit{30}, Withdraw{30})
	token := send("ada", Deposit{20}, Withdraw{5}, Withdraw{2}, Deposit{10}, Deposit{50})

	if row, err := InlineBalances.Get(ctx, pool, "ada"); err != nil || row.Cents != 73 {
		t.Errorf("inline row %+v, %v; want 73 cents", row, err)
	}
	if cents, err := getCents(ctx, pool, "ada", token); err != nil || cents != 73 {
		t.Errorf("%d cents, %v; want 73", cents, err)
	}
	if _, err := getCents(ctx, pool, "eve", token); !errors.Is(err, errNoAccount) {
		t.Errorf("unknown account: %v, want %v", err, errNoAccount)
	}
	if n, err := countRecords(ctx, pool, token); err != nil || n != 2 {
		t.Errorf("%d records, %v; want 2", n, err)
	}

	check(t, app.WaitIdle(ctx))
	var spent []int64
	check(t, listSpending(ctx, pool, func(_ string, cents int64) { spent = append(spent, cents) }))
	if want := []int64{30, 7}; !slices.Equal(spent, want) {
		t.Errorf("spending %v, want %v", spent, want)
	}
	funded := map[string]int64{}
	check(t, listFunded(ctx, pool, func(account string, cents int64) { funded[account] = cents }))
	if want := map[string]int64{"ada": 73}; !maps.Equal(funded, want) {
		t.Errorf("funded accounts %v, want %v", funded, want)
	}
}

// The remaining snippets are compiled but not run. The packages that they use test the same calls.

func _() projection.Handler {
	// region emit
	notify := projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[Withdrawn]) error {
		return outbox.Enqueue(ctx, tx, outbox.Message{
			Topic: "mail", Key: e.Stream.ID, Type: "mail.withdrawal", Data: []byte(e.Stream.ID),
		})
	})
	// endregion
	return notify
}

func _() projection.Fold[string, Balance] {
	// region each
	type InterestPaid struct{ Cents map[string]int64 } // by account

	fold := projection.OnEach(
		func(e projection.Event[InterestPaid]) []string { return slices.Sorted(maps.Keys(e.Payload.Cents)) },
		func(account string, b Balance, e projection.Event[InterestPaid]) Balance {
			return Balance{b.Cents + e.Payload.Cents[account]}
		})
	// endregion
	return fold
}
