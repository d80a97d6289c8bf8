// Command kit runs one trivial test under daybooktest, and takes the flags of a test binary. It uses only the public API,
// so that it also builds with a release.
package main

import (
	"regexp"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type (
	account   struct{ Cents int64 }
	deposit   struct{ Cents int64 }
	deposited struct{ Cents int64 }
)

func (a account) evolve(e deposited) account { return account{a.Cents + e.Cents} }

func (c deposit) decide(account) ([]deposited, error) { return []deposited{deposited(c)}, nil }

var (
	events      = eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))
	accountType = aggregate.Define("account", account.evolve, events)
	balances    = projection.View[string, account]{
		Name: "balance", Version: 1, Events: events,
		Folds: []projection.Fold[string, account]{
			projection.On(projection.ByStream, func(a account, e projection.Event[deposited]) account { return a.evolve(e.Payload) }),
		},
	}
)

func register(app *daybook.App) {
	daybook.Command(app, "account.deposit", daybook.Aggregate(app, accountType), deposit.decide)
	app.Project(balances)
}

func testDeposit(t *testing.T) {
	app := daybooktest.Start(t, daybook.Config{}, register)
	if _, err := app.Send(t.Context(), "ada", deposit{Cents: 100}); err != nil {
		t.Fatal(err)
	}
	app.Settle(t)
	if row, err := balances.Get(t.Context(), app.Pool, "ada"); err != nil || row.Cents != 100 {
		t.Errorf("row %+v, %v; want 100", row, err)
	}
}

func main() {
	testing.Main(regexp.MatchString, []testing.InternalTest{{Name: "TestDepositReachesTheView", F: testDeposit}}, nil, nil)
}
