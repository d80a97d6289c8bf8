package e2e_test

import (
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestTransactChecksTheVersionOfTheAddressedAggregate(t *testing.T) {
	t.Parallel()
	type payBoth struct{ Other string }
	app := apptest.New(t, pgtest.New(t), func(app *daybook.App) {
		orders := apptest.RegisterOrders(app)
		daybook.Handle(app, "order.pay-both", func(ctx context.Context, id string, c payBoth) (bus.Reply, error) {
			receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				return errors.Join(orders.In(w, c.Other).Decide(apptest.Pay{}.Decide), orders.In(w, id).Decide(apptest.Pay{}.Decide))
			})
			return bus.Reply{Token: receipt.Token}, err
		})
	})
	apptest.PlaceOrder(t, app, "1")
	for _, c := range []struct {
		key     string
		version eventstore.Version
		want    error
	}{{"a", 2, aggregate.ErrVersion}, {"a", 1, nil}, {"a", 1, nil}, {"b", 1, aggregate.ErrVersion}, {"b", 2, nil}} {
		if _, err := app.Send(t.Context(), "1", payBoth{"2"}, bus.WithKey(c.key), bus.IfVersion(eventstore.Exactly(c.version))); !errors.Is(err, c.want) {
			t.Errorf("case %+v: got error %v", c, err)
		}
	}
}
