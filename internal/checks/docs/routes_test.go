package docs

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
)

func TestRoutePublishesAPublicMessage(t *testing.T) {
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	app := apptest.Start(t, apptest.New(t, pgtest.New(t), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		// region route
		app.PublishRoute(eventstore.Route{
			Topic: "shipping", Types: []string{"order.placed"},
			Map: func(stream eventstore.StreamID, _ eventstore.EventData) (eventstore.EventData, error) {
				data, err := json.Marshal(map[string]string{"order": stream.ID})
				return eventstore.EventData{Type: "shipping.requested", ContentType: "application/json", Data: data}, err
			},
		}, broker)
		// endregion
	}))
	apptest.PlaceOrder(t, app, "7")

	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	var got string
	livetest.Check(t, outbox.Live(ctx, broker, "shipping", func(_ context.Context, m outbox.Received) error {
		got = m.Type + " " + string(m.Data)
		cancel()
		return nil
	}))
	if want := `shipping.requested {"order":"7"}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
