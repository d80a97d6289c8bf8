package e2e_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// registration adds one component, such as an aggregate or a projection, to an App.
type registration = func(*daybook.App)

func (f deployFixture) newApp(cfg daybook.Config, parts ...registration) *daybook.App {
	cfg.Logger = f.log.Logger()
	app := daybook.New(f.pool, cfg)
	f.Cleanup(app.Close)
	for _, register := range parts {
		register(app)
	}
	return app
}

func (f deployFixture) migrate(parts ...registration) error {
	return f.newApp(daybook.Config{}, parts...).Migrate(f.Context())
}

// wantMigrateRefused expects Migrate to fail with the remedy, without recording shapes or installing consumers.
func (f deployFixture) wantMigrateRefused(remedy string, parts ...registration) {
	f.Helper()
	state := func() string {
		return f.recordedShapes() + livetest.QueryValue[string](f, f.pool, "SELECT count(*)::text FROM daybook.consumers")
	}
	before, err := state(), f.migrate(parts...)
	if !errors.Is(err, daybook.ErrIncompatibleChange) || state() != before {
		f.Fatalf("want a refusal that changes nothing, got %v", err)
	}
	apptest.WantError(f.T, err, remedy)
}

// wantFindings deploys a release that accepts the space-separated IDs in want, and checks that it has those findings.
func (f deployFixture) wantFindings(want string, parts ...registration) {
	f.Helper()
	app := f.newApp(daybook.Config{Accept: strings.Fields(want)}, parts...)
	defer app.Close()
	livetest.Check(f, app.Migrate(f.Context()))
	found, err := app.Findings(f.Context())
	livetest.Check(f, err)
	var ids []string
	for _, one := range found {
		ids = append(ids, one.ID())
	}
	if slices.Sort(ids); strings.Join(ids, " ") != want {
		f.Errorf("findings %v, want %q", found, want)
	}
}

// deleteRecordedNames simulates a store that was last used by a Daybook version that did not record names.
func (f deployFixture) deleteRecordedNames() {
	livetest.Exec(f, f.pool, "DELETE FROM daybook.shapes WHERE scope = 'names'")
}

func withAggregate[E any](name, event string) registration {
	return func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define(name, func(_, e E) E { return e }, eventstore.NewCatalog(eventstore.TypeOf[E](event))))
	}
}

func withOrders(app *daybook.App) { apptest.RegisterOrders(app) }

func TestRenamedCategoryIsRefused(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	const remedy = "`aggregate.Define(\"fine\", ...)`"
	fines, penalties := withAggregate[paidAmount]("fine", "fine.paid"), withAggregate[paidAmount]("penalty", "fine.paid")
	f.write(finePaid[paidAmount](), paidAmount{1})
	f.wantMigrateRefused(remedy, penalties) // no shapes are recorded yet

	livetest.Check(t, f.migrate(fines))
	f.wantMigrateRefused(remedy, withAggregate[paidAmount]("penalty", "penalty.paid"))
	f.deleteRecordedNames()
	f.wantMigrateRefused(remedy, penalties)
	_, err := f.newApp(daybook.Config{}, penalties).Open(t.Context())
	apptest.WantError(t, err, remedy, `"renamed-aggregate:fine"`)

	livetest.Check(t, f.newApp(daybook.Config{Accept: []string{"renamed-aggregate:fine"}}, penalties).Migrate(t.Context()))
}

func TestAnotherProgramMayUseTheSameEvents(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	livetest.Check(t, f.migrate(withAggregate[paidAmount]("fine", "fine.paid")))
	f.write(finePaid[paidAmount](), paidAmount{1})
	livetest.Exec(t, f.pool, `UPDATE daybook.shapes SET record = jsonb_set(record, '{aggregate fine,programs}', '["example.com/fines"]') WHERE scope = 'names'`)
	penalties := withAggregate[paidAmount]("penalty", "fine.paid")
	if err := f.migrate(penalties); !errors.Is(err, daybook.ErrFinding) || errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want only a possible rename", err)
	}
	f.wantFindings("renamed-aggregate:fine", penalties)
}

func TestUnclaimedCategoryIsAFinding(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	fines, tolls := withAggregate[paidAmount]("fine", "fine.paid"), withAggregate[paidNoted]("toll", "toll.paid")
	f.wantFindings("", withOrders, fines)
	f.write(finePaid[paidAmount](), paidAmount{1})
	f.category = "note" // a category that is written without an aggregate
	f.write(apptest.Events, apptest.Shipped{})

	apptest.WantError(t, f.migrate(withOrders, tolls), `"renamed-aggregate:fine"`)
	f.wantFindings("renamed-aggregate:fine", withOrders, tolls)
	f.category = "toll"
	f.write(eventstore.NewCatalog(eventstore.TypeOf[paidNoted]("toll.paid")), paidNoted{})
	livetest.Check(t, f.newApp(daybook.Config{}, withOrders, fines).Migrate(t.Context()))
	f.wantFindings("unclaimed-aggregate:toll", withOrders, fines)
	f.wantFindings("", withOrders, fines, tolls)
}

func withMailer(name string, more ...projection.Handler) registration {
	return func(app *daybook.App) {
		app.Project(projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: append(more,
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
				return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "mail", Key: e.Stream.ID, Type: "mail.send", Data: []byte("x")})
			}))})
	}
}

func withNightlyJob(name string) registration {
	return func(app *daybook.App) {
		app.Schedule(schedule.Job{Name: name, Cron: "0 0 * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
	}
}

func newChannelBroker(t *testing.T) *gochannel.GoChannel {
	broker := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	return broker
}

// Unrelated workers can have the same schedule, topic or events, so the program must say that they are.
func TestReplacedWorkersAreRefused(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	broker := newChannelBroker(t)
	stock := func(name string) registration {
		return func(app *daybook.App) {
			app.Inbox(broker, inbox.Config{Name: name, Topic: "orders"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		}
	}
	old := apptest.Start(t, f.newApp(daybook.Config{}, withOrders, withMailer("mail"), withNightlyJob("report"), stock("stock")))
	apptest.PlaceOrder(t, old, "1")
	livetest.Until(t, f.pool, "all workers have run", `SELECT EXISTS (SELECT FROM daybook.schedules) AND
		EXISTS (SELECT FROM daybook.consumers WHERE kind = 'dispatcher') AND
		EXISTS (SELECT FROM daybook.consumers WHERE kind = 'inbox' AND source <> '') AND EXISTS (SELECT FROM daybook.outbox WHERE topic = 'mail')`)
	for _, suffix := range []string{"1", "2"} { // first while the old release runs, then with no recorded names
		replaced := []registration{withOrders, withMailer("letters" + suffix), withNightlyJob("summary" + suffix), stock("inventory" + suffix)}
		ids := []string{"renamed-inbox:stock", "renamed-job:report", "renamed-projection:mail"}
		apptest.WantError(t, f.newApp(daybook.Config{}, replaced...).Migrate(t.Context()), ids...)
		accept := append(ids, "renamed-projection:letters1")
		livetest.Check(t, f.newApp(daybook.Config{Accept: accept}, replaced...).Migrate(t.Context()))
		old.Close()
		f.deleteRecordedNames()
		livetest.Exec(t, f.pool, "UPDATE daybook.schedules SET seen_at = seen_at - interval '10 minutes'")
	}
	apptest.Start(t, f.newApp(daybook.Config{Roles: []daybook.Role{daybook.API}, Accept: []string{"renamed-job"}}, withOrders, withNightlyJob("backup"))).Close()

	mailers := func(app *daybook.App) {
		for _, name := range []string{"mail", "letters1", "letters2"} {
			withMailer(name)(app)
		}
	}
	f.wantFindings("", withOrders, mailers, withNightlyJob("report"), stock("stock"))
	f.wantFindings("unclaimed-inbox:stock unclaimed-job:report unclaimed-projection:letters2", withOrders, withMailer("mail"), withMailer("letters1"))
	_, _, err := registry.Retire(t.Context(), f.pool, "daybook", "stock", "ann", "replaced")
	livetest.Check(t, err)
	f.wantFindings("", withOrders, mailers, withNightlyJob("report"), stock("inventory"))
}

func TestReplacedProjectionIsAFinding(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	onPaid := projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Paid]) error { return nil })
	view := func(name string) registration {
		return func(app *daybook.App) { app.Project(apptest.StatusView(name)) }
	}
	f.wantFindings("", withMailer("mail", onPaid), view("status"))
	f.wantFindings("unclaimed-projection:status", withMailer("mail", onPaid), view("state"))
	f.wantFindings("renamed-projection:mail unclaimed-projection:status", withMailer("letters"), view("state"))
}

func TestApplicationsThatShareAStoreKeepTheirNames(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	shop := apptest.Start(t, f.newApp(daybook.Config{}, withOrders, withMailer("mail"), withNightlyJob("report")))
	apptest.PlaceOrder(t, shop, "1")
	livetest.Until(t, f.pool, "the job is stored", "SELECT EXISTS (SELECT FROM daybook.schedules)")
	shop.Close()
	fines := withAggregate[paidAmount]("fine", "fine.paid")
	f.wantFindings("", fines)
	f.wantFindings("", fines, withMailer("letters"), withNightlyJob("summary"))
	f.wantFindings("", withOrders, withMailer("mail"), withNightlyJob("report"))

	livetest.Exec(t, f.pool, `UPDATE daybook.shapes SET record = jsonb_set(record, '{aggregate order,seen}', '"2000-01-01T00:00:00Z"') WHERE scope = 'names'`)
	f.wantFindings("unclaimed-aggregate:order", fines, withMailer("letters"), withNightlyJob("summary"))
}

func TestProgramsThatShareAnAggregateKeepTheirWorkers(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	broker := newChannelBroker(t)
	program := func(name string) registration {
		return func(app *daybook.App) {
			withOrders(app)
			withMailer(name)(app)
			withNightlyJob(name + "-report")(app)
			app.Inbox(broker, inbox.Config{Name: name + "-inbox", Topic: "orders"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		}
	}
	recordAsAnotherProgram := func() {
		livetest.Exec(t, f.pool, `UPDATE daybook.shapes SET record = (SELECT jsonb_object_agg(key,
			CASE WHEN key LIKE '% mail%' THEN value || '{"application": 1, "programs": ["example.com/mail"]}' || jsonb_build_object('seen', now()) ELSE value END)
			FROM jsonb_each(record)) WHERE scope = 'names'`)
	}
	apptest.PlaceOrder(t, apptest.Start(t, f.newApp(daybook.Config{}, program("mail"))), "1")
	livetest.Until(t, f.pool, "all workers run", `SELECT EXISTS (SELECT FROM daybook.schedules) AND
		EXISTS (SELECT FROM daybook.consumers WHERE kind = 'dispatcher') AND
		EXISTS (SELECT FROM daybook.consumers WHERE kind = 'inbox' AND source <> '') AND
		(SELECT count(DISTINCT consumer) = 2 FROM daybook.segments WHERE consumer LIKE 'mail%' AND owner <> '')`)
	recordAsAnotherProgram()
	f.wantFindings("", program("billing"))
	f.wantFindings("renamed-projection:billing", program("invoices"))

	f.deleteRecordedNames() // the store no longer knows which program is running
	both := []registration{program("audit"), withMailer("billing"), withMailer("invoices")}
	apptest.WantError(t, f.migrate(both...), `"renamed-inbox:mail-inbox"`)
	f.wantFindings("renamed-inbox:mail-inbox renamed-job:mail-report renamed-projection:mail", both...)
	recordAsAnotherProgram()
	f.wantFindings("", both...)
}

func withCommand[C any](name string) registration {
	return func(app *daybook.App) {
		daybook.Handle(app, name, func(context.Context, string, C) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey())
	}
}

func TestRenamedCommandIsDetected(t *testing.T) {
	testscale.Long(t)
	type settle paidAmount
	f, ctx := newDeployFixture(t), t.Context()
	old := f.newApp(daybook.Config{}, withOrders, withCommand[paidAmount]("fine.pay"))
	livetest.Check(t, old.Migrate(ctx))
	_, err := old.Send(ctx, "1", apptest.Place{Cents: 500}, bus.WithKey("first"))
	livetest.Check(t, err)
	_, err = old.Enqueue(ctx, "1", paidAmount{500})
	livetest.Check(t, err)
	f.wantMigrateRefused("`daybook.Command(app, \"fine.pay\", ...)`", withOrders, withCommand[settle]("fine.settle"))
	apptest.WantError(t, f.newApp(daybook.Config{}, withOrders, withCommand[paidSum]("fine.settle")).Migrate(ctx), "renamed-command:fine.pay")
	f.wantFindings("unclaimed-command:fine.pay", withOrders)

	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, old)))
	old.Close()
	apptest.WantError(t, f.migrate(withOrders, withCommand[settle]("fine.settle")), "idempotency key")
	f.wantFindings("renamed-command:fine.pay", withOrders, withCommand[settle]("fine.settle"))
	livetest.Exec(t, f.pool, "UPDATE daybook.outcome_turn SET turn = turn + 2")
	f.wantFindings("", withOrders, withCommand[settle]("fine.settle"))
}

func TestAuditsNeedOnlyTheRuntimeGrants(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	f.wantFindings("", apptest.RegisterShop, withMailer("mail"))
	f.pool = livetest.RuntimeRole(t, f.pool, "daybook")
	app := f.newApp(daybook.Config{}, apptest.RegisterShop)
	apptest.PlaceOrder(t, app, "1")
	if found, err := app.Findings(t.Context()); err != nil || len(found) != 1 || found[0].ID() != "unclaimed-projection:mail" {
		t.Errorf("findings %v, error %v", found, err)
	}
}

func TestRenamedTopicAndGroupAreFindings(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	broker := newChannelBroker(t)
	wiring := func(topic, group string) registration {
		return func(app *daybook.App) {
			apptest.RegisterOrders(app)
			app.Project(apptest.OrderStatus)
			app.Sagas(saga.FromBeginning(payOnPlaced("charge")))
			app.Publish(topic, broker)
			app.Subscribe(broker, outbox.SubscriptionConfig{Topic: topic, Group: group})
		}
	}
	for id, group := range []string{"shop", "store"} {
		app := apptest.Start(t, f.newApp(daybook.Config{}, wiring("orders", group)))
		apptest.PlaceOrder(t, app, string(rune('1'+id)))
		livetest.Check(t, apptest.WaitIdle(t, app))
		app.Close()
	}
	wantPayments(t, f.pool, "1 2") // checkpoints do not depend on the group
	f.wantFindings("unclaimed-group:shop", wiring("orders", "store"))
	f.deleteRecordedNames()
	apptest.WantError(t, f.migrate(wiring("sales", "store")), `app.Publish("orders", ...)`)
	f.wantFindings("renamed-topic:orders unclaimed-group:shop", wiring("sales", "store"))
	f.wantFindings("unclaimed-group:shop", wiring("orders", "store"))
}

func TestChangedStepsAndRemovedSagasAreFindings(t *testing.T) {
	testscale.Long(t)
	f := newDeployFixture(t)
	app := apptest.Start(t, f.newApp(daybook.Config{}, apptest.WithSagas(payUntilShipped("pay"), saga.NewReactor("idle", apptest.Events,
		saga.When(func(e saga.Event[apptest.Shipped]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} })))))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	app.Close()
	f.wantFindings("unclaimed-saga:idle", apptest.WithSagas(payUntilShipped("pay")))
	f.wantFindings("saga-steps-changed:checkout unclaimed-saga:idle", apptest.WithSagas(payUntilShipped("charge")))
	f.wantFindings("saga-steps-changed:checkout unclaimed-saga:idle", apptest.WithSagas(apptest.Checkout)) // adds a step
}
