package daybook_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// Deposited is an event, Account is the state that events build up, and Deposit is a command.
type (
	Deposited struct{ Cents int64 }
	Account   struct{ Balance int64 }
	Deposit   struct{ Cents int64 }
)

// Evolve applies an event to the state.
func (a Account) Evolve(e Deposited) Account { return Account{Balance: a.Balance + e.Cents} }

// Decide returns the command's events, or an error to refuse the command.
func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{Cents: c.Cents}}, nil }

var (
	AccountEvents = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
	AccountType   = aggregate.Define("account", Account.Evolve, AccountEvents)
)

// Balances is a read model: a table with one row per account.
var Balances = projection.View[string, int64]{
	Name: "balances", Version: 1, Events: AccountEvents,
	Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(cents int64, e projection.Event[Deposited]) int64 {
			return cents + e.Payload.Cents
		}),
	},
}

// A first program sends a command to an aggregate, and reads the result from a view.
func Example() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	app := daybook.New(pool, daybook.Config{})
	accounts := daybook.Aggregate(app, AccountType)
	daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
	app.Project(Balances)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	// Run keeps the view up to date until the function returns.
	err := app.Run(ctx, func(ctx context.Context) error {
		reply, err := app.Send(ctx, "ada", Deposit{Cents: 100})
		if err != nil {
			return err
		}
		cents, err := Balances.Get(ctx, pool, "ada", projection.AtLeast(reply.Token), projection.Within(time.Minute))
		if err != nil {
			return err
		}
		fmt.Println("balance:", cents)
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: balance: 100
}
