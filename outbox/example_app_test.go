package outbox_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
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

// The App publishes each event after its commit.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		// The subpackages connect to Kafka, NATS JetStream, RabbitMQ and others. This broker is in memory.
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		defer broker.Close()
		messages, err := broker.Subscribe(ctx, "ledger")
		if err != nil {
			return err
		}

		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		app.Publish("ledger", broker)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := app.Send(ctx, "ada", Deposit{Cents: 100}); err != nil {
				return err
			}
			for msg := range messages {
				received, err := outbox.Decode(msg)
				if err != nil {
					return err
				}
				msg.Ack()
				if received.Kind == outbox.KindEvent { // other kinds report the relay's progress
					fmt.Println("received", received.Type, "of", received.Stream)
					break
				}
			}
			return nil
		})
	})
	// Output: received account.deposited of account-ada
}
