package inbox_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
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

// An inbox handles each message of a topic once. To keep the example short, the same App also publishes the topic.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil) // in memory
		defer broker.Close()

		handled := make(chan string, 1)
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		app.Inbox(broker, inbox.Config{Name: "statements", Topic: "ledger"},
			func(_ context.Context, _ pgx.Tx, m inbox.Message) error {
				handled <- m.Type + " of " + m.Stream.ID // a real handler writes through the transaction
				return nil
			})

		// These lines belong to the publishing service.
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		app.Publish("ledger", broker)

		if err := app.Migrate(ctx); err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := app.Send(ctx, "ada", Deposit{Cents: 100}); err != nil {
				return err
			}
			select {
			case text := <-handled:
				fmt.Println(text)
			case <-ctx.Done():
			}
			return nil
		})
	})
	// Output: account.deposited of ada
}
