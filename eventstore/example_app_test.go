package eventstore_test

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// A catalog names the events of an aggregate. The App appends them with the metadata of the context.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		type Deposited struct{ Cents int64 }
		type Deposit struct{ Cents int64 }
		events := eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
		evolve := func(balance int64, e Deposited) int64 { return balance + e.Cents }
		decide := func(c Deposit, _ int64) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }

		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		accounts := daybook.Aggregate(app, aggregate.Define("account", evolve, events))
		daybook.Command(app, "account.deposit", accounts, decide)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "teller-7"})
		reply, err := app.Send(ctx, "42", Deposit{Cents: 100})
		if err != nil {
			return err
		}
		for e, err := range app.Store().ReadStream(ctx, reply.Stream, eventstore.Range{}) {
			if err != nil {
				return err
			}
			fmt.Println(e.Stream, e.Version, e.Type, "by", e.Metadata.Actor)
		}
		return nil
	})
	// Output: account-42 1 account.deposited by teller-7
}
