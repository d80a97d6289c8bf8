package commands_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/outbox/commands"
)

var _ sagamanager.Sender = (*dispatch.SagaSender)(nil)

// Bonus is a command that pays money into the account that it is addressed to.
type Bonus struct{ Cents int64 }

// Decide accepts every bonus.
func (b Bonus) Decide(Account) ([]Deposited, error) { return []Deposited{{b.Cents}}, nil }

// TakeBack undoes a Bonus.
type TakeBack struct{ Cents int64 }

// The sender uses the bus to encode and address a saga's commands.
func ExampleForSagas() {
	withStore(func(ctx context.Context, _ *pgxpool.Pool, store *postgres.Store, b *bus.Bus) error {
		bus.HandleAddressed(b, bus.TypeOf[Bonus]("account.bonus"), aggregate.NewRepository(store, accounts), Bonus.Decide)
		sender := dispatch.ForSagas(b, store.Outbox()) // for saga.NewManager

		c, err := sender.Prepare(ctx, "42", Bonus{500})
		if err != nil {
			return err
		}
		fmt.Println(c.Type, "for", c.Target)
		fmt.Println("replies arrive on", sagamanager.ReplyTopic("welcome"), "of schema", sender.Schema())
		return nil
	})
	// Output:
	// account.bonus for account-42
	// replies arrive on saga-welcome-replies of schema daybook
}

// The handler of an undo can skip its work if the original command is known to have had no effect. This example calls
// the handler without a dispatcher, so known is false.
func ExampleWasCarriedOut() {
	b := bus.New(bus.Config{})
	bus.Handle(b, bus.TypeOf[TakeBack]("account.take-back"), func(ctx context.Context, t TakeBack) (bus.Reply, error) {
		switch done, known := commands.WasCarriedOut(ctx); {
		case known && !done:
			fmt.Println("there is nothing to take back, and never will be")
		default:
			fmt.Println("take back", t.Cents, "if the bonus is there")
		}
		return bus.Reply{}, nil
	})
	if _, err := b.Send(context.Background(), TakeBack{500}); err != nil {
		fmt.Println(err)
	}
	// Output: take back 500 if the bonus is there
}
