package jetstream_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/integration/jetstream"
)

// Open runs a broker in this process, for benchmarks and tests.
func ExampleOpen() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	dir, err := os.MkdirTemp("", "jetstream")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer os.RemoveAll(dir)
	broker, err := jetstream.Open(ctx, dir, "orders")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer broker.Close()

	subscriber, err := broker.Subscriber() // for outbox.NewSubscription
	if err != nil {
		fmt.Println(err)
		return
	}
	defer subscriber.Close()
	messages, err := subscriber.Subscribe(ctx, "orders")
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := broker.Publisher.Publish("orders", message.NewMessage("1", []byte("placed"))); err != nil { // normally called by a relay
		fmt.Println(err)
		return
	}
	m := <-messages
	m.Ack()
	fmt.Println(m.UUID, string(m.Payload))
	// Output: 1 placed
}
