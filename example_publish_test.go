package daybook_test

import (
	"context"
	"fmt"
	"log"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/outbox"
)

// printNextEvent stands in for another service. A real one uses App.Inbox, which also discards duplicates.
func printNextEvent(messages <-chan *message.Message) error {
	for msg := range messages {
		received, err := outbox.Decode(msg)
		if err != nil {
			return err
		}
		msg.Ack()
		if received.Kind == outbox.KindEvent { // other kinds report the relay's progress
			fmt.Println("received", received.Type, "of", received.Stream)
			return nil
		}
	}
	return outbox.ErrSubscriberClosed
}

// Each append writes its events to an outbox in the same transaction, and a relay publishes them at least once.
// OrderType is an aggregate whose command Place appends the event "order.placed".
func ExampleApp_Publish() {
	ctx := context.Background()
	pool, drop := newDatabase() // in an application: pgxpool.New
	defer drop()

	// The subpackages of outbox connect to Kafka, NATS JetStream, RabbitMQ and others. This broker is in memory.
	broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer broker.Close()
	messages, err := broker.Subscribe(ctx, "orders")
	if err != nil {
		log.Fatal(err)
	}

	app := daybook.New(pool, daybook.Config{Strict: true})
	daybook.Command(app, "order.place", daybook.Aggregate(app, OrderType), Place.Decide)
	app.Publish("orders", broker)
	if err := app.Migrate(ctx); err != nil {
		log.Fatal(err)
	}

	err = app.Run(ctx, func(ctx context.Context) error {
		if _, err := app.Send(ctx, "42", Place{Cents: 500}); err != nil {
			return err
		}
		return printNextEvent(messages)
	})
	if err != nil {
		log.Fatal(err)
	}
	// Output: received order.placed of order-42
}
