package main

import (
	"bytes"
	"io"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const wantOutput = `#1, balance 100
#2, balance 70
rejected, balance 70
#3, balance 55
read model at #1: 100, write side: 55
read model at #3: 55, write side: 55
withdrawals #2 30, #3 15
state {balance 55, version 3}
`

func TestRunOutput(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	pool := pgtest.New(t)
	for range 2 { // the second run uses another account in the same database
		out.Reset()
		if err := run(t.Context(), pool, uuid.NewString(), &out); err != nil {
			t.Fatal(err)
		}
		if out.String() != wantOutput {
			t.Errorf("got output\n%s\nwant\n%s", out.String(), wantOutput)
		}
	}
}

// The quickstart example stores an event of the same name, with other fields, in the default schema.
func TestRunSharesDatabaseWithQuickstart(t *testing.T) {
	t.Parallel()
	type deposited struct{ Cents int64 }
	var accounts *aggregate.Repository[int64, deposited]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		events := eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))
		accounts = daybook.Aggregate(app, aggregate.Define("account", func(n int64, e deposited) int64 { return n + e.Cents }, events))
	})
	if _, err := accounts.Handle(t.Context(), "ada", func(int64) ([]deposited, error) { return []deposited{{100}}, nil }); err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), app.Pool, uuid.NewString(), io.Discard); err != nil {
		t.Error(err)
	}
}

func TestRejectedWithdrawalWritesNothing(t *testing.T) {
	t.Parallel()
	given := aggregatetest.For(t, Type).Given(Deposited{100}, Withdrawn{30})
	given.When(Withdraw(500)).ThenError(ErrRejected)
	given.When(Withdraw(15)).Then(Withdrawn{15})
}
