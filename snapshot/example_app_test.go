package snapshot_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/snapshot"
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

// The App saves the state of an account after every 100 events. A load replays only the later events.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		accounts := daybook.Aggregate(app, AccountType, app.Snapshots(snapshot.Every(100)))
		daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		for range 101 {
			if _, err := app.Send(ctx, "ada", Deposit{Cents: 1}); err != nil {
				return err
			}
		}
		account, err := accounts.Load(ctx, "ada")
		if err != nil {
			return err
		}
		fmt.Printf("version %d: %+v\n", account.Version, account.State)
		return nil
	})
	// Output: version 101: {Balance:101}
}
