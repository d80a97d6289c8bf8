package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

type (
	BuyerMoved struct{ Region string }
	SaleMade   struct{ Customer string }
	Buyer      struct{ Region string }
)

var (
	buyerEvents  = eventstore.NewCatalog(eventstore.TypeOf[BuyerMoved]("customer.moved"))
	salesCatalog = eventstore.NewCatalog(eventstore.TypeOf[SaleMade]("sale.made"))
	buyerType    = aggregate.Define("customer", func(_ Buyer, e BuyerMoved) Buyer { return Buyer(e) }, buyerEvents)
	saleType     = aggregate.Define("sale", func(n int, _ SaleMade) int { return n + 1 }, salesCatalog)
)

func appendTo[S, E any](ctx context.Context, app *daybook.App, typ *aggregate.Type[S, E], id string, e E) error {
	_, err := aggregate.NewRepository(app.Store(), typ).Handle(ctx, id, func(S) ([]E, error) { return []E{e}, nil })
	return err
}

func registerRegionalSales(app *daybook.App) {
	daybook.Aggregate(app, saleType)
	// region position
	customers := daybook.Aggregate(app, buyerType)
	app.Project(projection.Projection{
		Name: "sales", Version: 1, Events: salesCatalog, Tables: []string{"sales"}, Segments: 4,
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE sales (tenant text, id text, region text)")
			return err
		},
		Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[SaleMade]) error {
				customer, err := customers.Load(ctx, e.Payload.Customer)
				if err != nil && !errors.Is(err, eventstore.ErrStreamDeleted) { // a deleted customer has no region
					return err
				}
				projection.Queue(ctx, "INSERT INTO sales VALUES ($1, $2, $3)", e.Metadata.Tenant, e.Stream.ID, customer.State.Region)
				return nil
			}),
		},
	})
	// endregion
}

func TestAtPositionGivesTheSameRowsAfterMovesAndDeletions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := map[string]*pgxpool.Pool{"s1": pgtest.New(t, pgtest.WithShortCaches()), "s2": pgtest.New(t, pgtest.WithShortCaches())}
	var log livetest.LogBuffer
	shards := daybook.NewShards(pools, daybook.Config{Tenants: true, MaxConns: apptest.FewConns, Logger: log.Logger()}, registerRegionalSales)
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(t.Context()))
	for _, tenant := range []string{"a", "b"} {
		livetest.Check(t, shards.Add(t.Context(), tenant, "s1"))
		ctx := daybook.WithTenant(t.Context(), tenant)
		for i := range 6 {
			customer := fmt.Sprint(i % 2)
			livetest.Check(t, appendTo(ctx, shards.Apps()["s1"], saleType, fmt.Sprint(i), SaleMade{customer}))
			livetest.Check(t, appendTo(ctx, shards.Apps()["s1"], buyerType, customer, BuyerMoved{fmt.Sprint(tenant, i)}))
		}
	}
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	want := func(shard, tenant, want string) {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, shards.Apps()[shard]))
		got := livetest.QueryValue[string](t, pools[shard], "SELECT string_agg(region, ',' ORDER BY id) FROM readmodels.sales WHERE tenant = $1", tenant)
		if got != want {
			t.Errorf("tenant %s on %s: got %q, want %q", tenant, shard, got, want)
		}
	}
	want("s1", "a", ",,a0,a1,a2,a3")
	want("s1", "b", ",,b0,b1,b2,b3")
	livetest.Check(t, shards.Move(t.Context(), "b", "s2"))
	want("s2", "b", ",,b0,b1,b2,b3")
	_, err := shards.Apps()["s2"].DeleteStream(daybook.WithTenant(t.Context(), "b"), buyerType.Stream("0"), "support", "test")
	livetest.Check(t, err)
	want("s2", "b", ",,,b1,,b3")
}

func TestAtPositionInAProjectionOnATopic(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		registerRegionalSales(app)
		app.Publish("shop", broker)
		app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "shop"})
	}))
	for i := range 4 {
		livetest.Check(t, appendTo(t.Context(), app, saleType, fmt.Sprint(i), SaleMade{"ann"}))
		livetest.Check(t, appendTo(t.Context(), app, buyerType, "ann", BuyerMoved{fmt.Sprint("r", i)}))
		if i%2 == 1 { // the later sales are no backlog, which would come from the log
			livetest.Check(t, apptest.WaitIdle(t, app))
		}
	}
	const want = ",r0,r1,r2"
	got := livetest.QueryValue[string](t, pool, "SELECT string_agg(region, ',' ORDER BY id) FROM readmodels.sales")
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestErasureReachesWhatHandlersLoadAtAPosition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newShortPrivacyFixture(t)
	ctx := fx.longContext()
	app := withCards(fx.newBareApp(false))
	log := visitLog("visits", true, "")
	log.Handlers[0] = projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[Visited]) error {
		card, err := app.cards.Load(ctx, e.Payload.Card, aggregate.AtPosition(e.Position))
		projection.Queue(ctx, "INSERT INTO visits VALUES ($1, $2)", e.Payload.Card, card.State.Email)
		return err
	})
	app.Project(log)
	fx.start(app)
	for _, person := range []string{"ann", "bob"} {
		_, first := app.Send(ctx, "of-"+person, Enrol{person, emailOf(person)})
		livetest.Check(t, errors.Join(first, recordVisit(ctx, app.Store(), "of-"+person)))
		_, err := app.Send(ctx, "of-"+person, Enrol{person, "later@example.com"})
		livetest.Check(t, err)
	}
	livetest.Check(t, app.WaitIdle(ctx))
	fx.forget(app, "ann")
	got := livetest.QueryColumn[string](t, fx.pool, "SELECT email FROM readmodels.visits ORDER BY key")
	if want := []string{privacy.ErasedFor("ann"), emailOf("bob")}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

type (
	saleEvent   = projection.Event[SaleMade]
	saleHandler = func(context.Context, pgx.Tx, saleEvent) error
)

// onSale returns a projection with one table of its name.
func onSale(name string, handle saleHandler) projection.Projection {
	return projection.Projection{
		Name: name, Version: 1, Events: eventstore.Join(salesCatalog, buyerEvents), Tables: []string{name},
		Handlers: []projection.Handler{projection.Handle(handle)},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" (id text)")
			return err
		},
	}
}

func loadBuyer(app *daybook.App, options ...func(saleEvent) aggregate.LoadOption) saleHandler {
	return func(ctx context.Context, _ pgx.Tx, e saleEvent) error {
		var opts []aggregate.LoadOption
		for _, option := range options {
			opts = append(opts, option(e))
		}
		_, err := aggregate.NewRepository(app.Store(), buyerType).Load(ctx, e.Payload.Customer, opts...)
		return err
	}
}

func atSale(e saleEvent) aggregate.LoadOption { return aggregate.AtPosition(e.Position) }

func TestAtPositionIsRefusedInlineAndInAnInbox(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	results := make(chan error, 1)
	app := apptest.Start(t, apptest.New(t, pgtest.New(t), func(app *daybook.App) {
		customers := daybook.Aggregate(app, buyerType)
		sales := onSale("sales", loadBuyer(app, atSale))
		sales.Inline = true
		app.Project(sales)
		app.Publish("customers", broker)
		app.Inbox(broker, inbox.Config{Name: "mail", Topic: "customers"}, func(ctx context.Context, _ pgx.Tx, m inbox.Message) error {
			_, err := customers.Load(ctx, "ann", aggregate.AtPosition(m.Position))
			select {
			case results <- err:
			default:
			}
			return nil
		})
	}))
	livetest.Check(t, appendTo(t.Context(), app, buyerType, "ann", BuyerMoved{"north"}))
	apptest.WantError(t, appendTo(t.Context(), app, saleType, "1", SaleMade{"ann"}), "AtPosition", "remove Inline")
	apptest.WantError(t, <-results, "AtPosition", "the publisher's log")
}
