package admin_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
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

// Rebuild stores a request, which the workers of a running App execute.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		app.Project(Balances)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := app.Send(ctx, "ada", Deposit{Cents: 100}); err != nil {
				return err
			}
			if err := app.WaitIdle(ctx); err != nil {
				return err
			}

			ops := admin.New(pool, "") // in any process
			if err := ops.Rebuild(ctx, "balances"); err != nil {
				return err
			}
			if err := ops.Wait(ctx, "balances", nil); err != nil {
				return err
			}

			row, err := Balances.Get(ctx, pool, "ada")
			if err != nil {
				return err
			}
			fmt.Printf("rebuilt: %+v\n", row)
			return nil
		})
	})
	// Output: rebuilt: {Cents:100}
}
