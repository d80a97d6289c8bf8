package daybooktest_test

import (
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/kittest"
	"github.com/daybook-go/daybook/projection"
)

type (
	Account   struct{ Balance int64 } // the state
	Deposit   struct{ Cents int64 }   // a command
	Deposited struct{ Cents int64 }   // an event
)

func (a Account) Evolve(e Deposited) Account          { return Account{a.Balance + e.Cents} }
func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }

var (
	Events      = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
	AccountType = aggregate.Define("account", Account.Evolve, Events)
)

// Balance is the row of one account.
type Balance struct{ Cents int64 }

func (b Balance) deposited(e projection.Event[Deposited]) Balance {
	return Balance{b.Cents + e.Payload.Cents}
}

var Balances = projection.View[string, Balance]{
	Name: "balances", Version: 1, Events: Events,
	Folds: []projection.Fold[string, Balance]{projection.On(projection.ByStream, Balance.deposited)},
}

// register is the wiring that the application shares with its tests.
func register(app *daybook.App) {
	daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
	app.Project(Balances)
}

// The test sends a command, waits until the App is idle, and reads a view.
func Example() {
	kittest.Example(func(t testing.TB) { // the body of a test function
		app := daybooktest.Start(t, daybook.Config{}, register)
		if _, err := app.Send(t.Context(), "ada", Deposit{Cents: 100}); err != nil {
			t.Fatal(err)
		}
		app.Settle(t)
		if row, err := Balances.Get(t.Context(), app.Pool, "ada"); err != nil || row.Cents != 100 {
			t.Errorf("got %+v, %v; want 100 cents", row, err)
		}
	})
	// Output: PASS
}
