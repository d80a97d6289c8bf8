package daybook_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/snapshot"
)

// The whole pipeline: commands, snapshots, a view, a saga and a broker.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, _ *postgres.Store) error {
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		defer broker.Close()

		// region wiring
		app := daybook.New(pool, daybook.Config{Strict: true})
		orders := daybook.Aggregate(app, OrderType, app.Snapshots(snapshot.Every(100)))
		daybook.Command(app, "order.place", orders, Place.Decide)
		daybook.Command(app, "order.pay", orders, Pay.Decide)
		daybook.Command(app, "order.ship", orders, Ship.Decide)
		app.Project(OrderStatus)
		app.Sagas(Checkout)
		app.Publish("orders", broker) // optional
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		// endregion
		return app.Run(ctx, func(ctx context.Context) error {
			if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
				return err
			}
			if err := app.WaitIdle(ctx); err != nil {
				return err
			}
			order, err := OrderStatus.Get(ctx, pool, "42")
			fmt.Println(order.Status)
			return err
		})
	})
	// Output: shipped
}
