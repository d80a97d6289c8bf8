package admission_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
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

// Every command of the App passes the gate. Under overload, Send returns an OverloadedError, to critical commands last.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		gate, err := admission.New(admission.Config{})
		if err != nil {
			return err
		}
		app := daybook.New(pool, daybook.Config{Middleware: []bus.Middleware{bus.Admit(gate)}})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		reply, err := app.Send(ctx, "ada", Deposit{Cents: 100}, bus.WithClass(admission.Critical))
		if err != nil {
			return err
		}
		fmt.Println(reply.Stream, "is at version", reply.Version)
		fmt.Println("rejected:", gate.Stats().Shed.Total())
		return nil
	})
	// Output:
	// account-ada is at version 1
	// rejected: 0
}
