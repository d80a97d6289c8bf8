package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type (
	placed       struct{ Items []string }
	approved     struct{}
	withdrawn    struct{}
	subscribed   struct{}
	unsubscribed struct{}
	sold         struct{ N int }
	// counted has the number of baskets that hold an item.
	counted struct{ Held int }

	// record adds the event of a kind to an order.
	record struct {
		Kind string
		N    int
	}
	hold struct{ Change int }
	mail struct {
		Target string
		N      int
	}
	letter mail
)

var (
	orderEvents = eventstore.NewCatalog(
		eventstore.TypeOf[placed]("order.placed"), eventstore.TypeOf[approved]("order.approved"),
		eventstore.TypeOf[withdrawn]("order.withdrawn"), eventstore.TypeOf[subscribed]("order.subscribed"),
		eventstore.TypeOf[unsubscribed]("order.unsubscribed"), eventstore.TypeOf[sold]("order.sold"))
	itemEvents = eventstore.NewCatalog(eventstore.TypeOf[counted]("item.counted"))
)

// An order's state is the number of its events, and an item's state is its latest count.
var (
	orderType = aggregate.Define("order", func(n int, _ any) int { return n + 1 }, orderEvents)
	itemType  = aggregate.Define("item", func(_ int, e any) int { return e.(counted).Held }, itemEvents)
)

func (r record) decide(int) ([]any, error) {
	byKind := map[string]any{
		"placed": placed{[]string{"tea", "milk"}}, "approved": approved{}, "withdrawn": withdrawn{},
		"subscribed": subscribed{}, "unsubscribed": unsubscribed{}, "sold": sold{r.N},
	}
	return []any{byKind[r.Kind]}, nil
}

func (h hold) decide(held int) ([]any, error) { return []any{counted{held + h.Change}}, nil }

type stockRow struct{ Held, Changes int }

var stock = projection.View[string, stockRow]{
	Name: "stock", Version: 1, Events: itemEvents,
	Folds: []projection.Fold[string, stockRow]{projection.On(projection.ByStream, func(row stockRow, e projection.Event[counted]) stockRow {
		return stockRow{e.Payload.Held, row.Changes + 1}
	})},
}

var errDown = errors.New("the provider is down")

func classify(err error) eventstore.FailureKind {
	if errors.Is(err, errDown) {
		return eventstore.Environment
	}
	return eventstore.Transient
}

// sales has a row for each time that a sale was applied. The mood of "TENANT/sales.SHARD" makes it wait if it is "down",
// and fail if it is "broken".
func (m *market) sales(shard string) projection.Projection {
	return projection.Projection{
		Name: "sales", Version: 1, Events: orderEvents, Tables: []string{"sales"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE sales (tenant text NOT NULL, n int)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[sold]) error {
			switch mood, err := m.provider.Mood(ctx, e.Metadata.Tenant+"/sales."+shard); {
			case err != nil:
				return err
			case mood == "down":
				return errDown
			case mood == "broken":
				return fmt.Errorf("sale %d is not supported", e.Payload.N)
			}
			_, err := tx.Exec(ctx, "INSERT INTO sales VALUES ($1, $2)", e.Metadata.Tenant, e.Payload.N)
			return err
		})},
	}
}

// call calls the provider's target "TENANT/target".
func (m *market) call(ctx context.Context, target string, n int, key string) error {
	return m.provider.Call(ctx, eventstore.MetadataFrom(ctx).Tenant+"/"+target, n, key)
}

func handle[C mail | letter](m *market, app *daybook.App, name string) {
	typ := bus.TypeOf[C](name, bus.WithoutKey(), bus.CallsOut(), bus.Target(func(c C) string { return mail(c).Target }))
	bus.Handle(app.Bus(), typ, func(ctx context.Context, c C) (bus.Reply, error) {
		return bus.Reply{}, m.call(ctx, mail(c).Target, mail(c).N, "")
	})
}

func (m *market) register(app *daybook.App) {
	daybook.Command(app, "order.record", daybook.Aggregate(app, orderType), record.decide)
	daybook.Command(app, "item.hold", daybook.Aggregate(app, itemType), hold.decide)
	handle[mail](m, app, "mail")
	handle[letter](m, app, "letter")
	app.Project(stock, m.sales(app.Shard()))
	app.Sagas(m.basketSaga(), m.subscriptionFlow())
}
