package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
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
				customer, err := customers.Load(ctx, e.Payload.Customer, aggregate.AtPosition(e.Position))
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

// presentReaders returns the projections that have a stored finding about reads of the present, which is not accepted.
func presentReaders(t *testing.T, pool *pgxpool.Pool) string {
	list, err := findingstore.List(t.Context(), pool, "daybook")
	livetest.Check(t, err)
	var names []string
	for _, f := range list {
		if f.Code == "handler-reads-current" && !f.Accepted {
			names = append(names, f.Subject)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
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
		if readers := presentReaders(t, pools[shard]); got != want || readers != "" {
			t.Errorf("tenant %s on %s: got %q and findings of %q, want %q", tenant, shard, got, readers, want)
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
	if readers := presentReaders(t, pool); got != want || readers != "" {
		t.Errorf("got %q and findings of %q, want %q", got, readers, want)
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

func queueOn[E any](statements ...string) func(context.Context, pgx.Tx, projection.Event[E]) error {
	return func(ctx context.Context, _ pgx.Tx, _ projection.Event[E]) error {
		for _, sql := range statements {
			projection.Queue(ctx, sql)
		}
		return nil
	}
}

func TestHandlersThatReadThePresentAreReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	pool := pgtest.New(t)
	var log livetest.LogBuffer
	app := daybook.New(pool, daybook.Config{
		MaxConns: apptest.FewConns, Logger: log.Logger(), Accept: []string{"handler-reads-current:accepted"},
	})
	t.Cleanup(app.Close)
	count := func(name string, inline bool) saleHandler {
		view := projection.View[string, Buyer]{Name: name, Version: 1, Inline: inline, Events: buyerEvents, Folds: []projection.Fold[string, Buyer]{
			projection.On(projection.ByStream, func(_ Buyer, e projection.Event[BuyerMoved]) Buyer { return Buyer(e.Payload) }),
		}}
		app.Project(view)
		return func(ctx context.Context, _ pgx.Tx, _ saleEvent) error {
			_, err := view.Count(ctx, pool, projection.Query{})
			return err
		}
	}
	readLagging := count("lagging", false)
	readStream := func(stops bool) saleHandler {
		return func(ctx context.Context, _ pgx.Tx, e saleEvent) error {
			for read, err := range app.Store().ReadStream(ctx, buyerType.Stream("ann"), eventstore.Range{}) {
				if err != nil || stops && read.Position.After(e.Position) {
					return err
				}
			}
			return nil
		}
	}
	inline := func(p projection.Projection) projection.Projection {
		p.Inline = true
		return p
	}
	filled := func(segments int, p projection.Projection) projection.Projection {
		p.Segments = segments
		p.Handlers = append(p.Handlers, projection.Handle(queueOn[BuyerMoved]("INSERT INTO "+p.Name+" VALUES ('')")))
		return p
	}
	undeclared := func(p projection.Projection) projection.Projection {
		p.Tables = nil
		return p
	}
	const want = "as_of by_pool by_sql inline_lagging load lookup stream undeclared"
	app.Project(
		onSale("as_of", loadBuyer(app, func(e saleEvent) aggregate.LoadOption { return aggregate.AsOf(e.RecordedAt) })),
		onSale("by_pool", readLagging),
		onSale("by_sql", queueOn[SaleMade]("SELECT FROM readmodels.lagging")),
		inline(onSale("inline_lagging", readLagging)),
		onSale("load", loadBuyer(app)),
		filled(2, onSale("lookup", queueOn[SaleMade]("SELECT FROM lookup"))),
		onSale("stream", readStream(false)),
		filled(1, undeclared(onSale("undeclared", loadBuyer(app)))),

		onSale("accepted", loadBuyer(app)),
		onSale("at_position", loadBuyer(app, atSale)),
		onSale("at_version", loadBuyer(app, func(saleEvent) aggregate.LoadOption { return aggregate.AtVersion(1) })),
		undeclared(onSale("only_effects", loadBuyer(app))),
		inline(onSale("inline_load", loadBuyer(app))),
		inline(onSale("inline_in_step", count("in_step", true))),
		filled(1, onSale("one_segment", queueOn[SaleMade]("SELECT FROM one_segment"))),
		filled(2, onSale("own_rows", queueOn[SaleMade]("SELECT FROM own_rows", "INSERT INTO own_rows VALUES ('')"))),
		onSale("past_stream", readStream(true)),
		onSale("command", func(ctx context.Context, _ pgx.Tx, _ saleEvent) error { return recordVisit(ctx, app.Store(), "ann") }),
	)
	livetest.Check(t, app.Migrate(ctx))
	livetest.Check(t, appendTo(ctx, app, buyerType, "ann", BuyerMoved{"north"}))
	livetest.Check(t, appendTo(ctx, app, saleType, "1", SaleMade{"ann"}))
	livetest.Check(t, appendTo(ctx, app, buyerType, "ann", BuyerMoved{"south"}))
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, app)))
	stored := func() string { return presentReaders(t, pool) }
	livetest.Eventually(t, "the findings are stored", func() bool { return stored() == want }, stored)
	if n := strings.Count(log.String(), "handler-reads-current"); n != len(strings.Fields(want)) {
		t.Errorf("%d findings are logged: %s", n, log.String())
	}
	status, err := new(overview.Monitor).Read(ctx, pool, "daybook")
	if text := fmt.Sprint(status.Problems); err != nil || !strings.Contains(text, `read the current state of aggregate "customer"`) {
		t.Errorf("the status has %s, %v", text, err)
	}
}

func TestDevelopmentClearsAReadOfThePresent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	restart := func(want string, options ...func(saleEvent) aggregate.LoadOption) {
		app := w.restart(func(app *daybook.App) {
			daybook.Aggregate(app, saleType)
			app.Project(onSale("sales", loadBuyer(app, options...)))
		})
		livetest.Check(t, appendTo(t.Context(), app, saleType, "1", SaleMade{"ann"}))
		livetest.Check(t, apptest.WaitIdle(t, app))
		livetest.Eventually(t, "the findings are of "+want, func() bool { return presentReaders(t, w.pool) == want })
	}
	restart("sales")
	restart("", atSale)
	w.wantNoProblem()
}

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
