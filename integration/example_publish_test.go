package integration_test

import (
	"context"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/outbox/jetstream"
)

// The manual's snippet is compiled here, because tests of the root module link no broker client.
func _(ctx context.Context, app *daybook.App) error {
	// region publish
	broker, err := jetstream.New("nats://localhost:4222", jetstream.Config{})
	if err != nil {
		return err
	}
	defer broker.Close() // after Run returns
	app.Publish("orders", broker)
	// endregion
	return app.Run(ctx)
}
