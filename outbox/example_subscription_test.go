package outbox_test

import (
	"context"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// Placed records that a customer has placed an order.
type Placed struct{ Customer string }

// Orders counts the orders of one customer.
type Orders struct{ Placed int64 }

func customer(e projection.Event[Placed]) string { return e.Payload.Customer }

func (o Orders) placed(projection.Event[Placed]) Orders { o.Placed++; return o }

// Customers has a row for each customer.
var Customers = projection.View[string, Orders]{
	Name: "customers", Version: 1, Events: eventstore.NewCatalog(eventstore.TypeOf[Placed]("order.placed")),
	Folds: []projection.Fold[string, Orders]{projection.On(customer, Orders.placed)},
}

// A view consumes a topic instead of the log. The topic has only the events that its route selects.
func ExampleSubscriptionConfig() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil) // in memory
		defer broker.Close()
		app := daybook.New(pool, daybook.Config{})
		purchase := func(n int, _ Placed) int { return n + 1 }
		orders := daybook.Aggregate(app, aggregate.Define("order", purchase, Customers.Events))
		app.PublishRoute(eventstore.Route{Topic: "orders", Types: []string{"order.placed"}}, broker)
		app.Project(Customers)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "orders", Group: "reports"}, Customers)
		if err := app.Migrate(ctx); err != nil {
			return err
		}
		return app.Run(ctx, func(ctx context.Context) error {
			result, err := orders.Handle(ctx, "7", func(int) ([]Placed, error) { return []Placed{{"ada"}}, nil })
			if err != nil {
				return err
			}
			row, err := Customers.Get(ctx, pool, "ada", projection.AtLeast(result.Token), projection.Within(time.Minute))
			fmt.Println("orders of ada:", row.Placed)
			return err
		})
	})
	// Output: orders of ada: 1
}
