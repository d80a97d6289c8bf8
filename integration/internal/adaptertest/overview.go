package adaptertest

import (
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// publishFromApp uses a broker as the overview of its package does. That code cannot be an example, because the tests of
// the root module link no broker client.
func publishFromApp(t *testing.T, broker outbox.Broker) {
	const topic = "overview"
	messages := Subscribe(t, broker.Durable("stock"), topic)
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Publish(topic, broker)
	})
	apptest.PlaceOrder(t, app.App, "42")

	timeout := time.After(livetest.Timeout)
	for {
		select {
		case msg, ok := <-messages:
			if !ok {
				t.Fatal("the subscription ended")
			}
			received, err := outbox.Decode(msg)
			check(t, err)
			msg.Ack()
			if received.Type == "order.placed" { // other messages report the relay's progress
				return
			}
		case <-timeout:
			t.Fatal("the event did not arrive")
		}
	}
}
