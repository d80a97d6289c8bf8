package e2e_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestIncidentStopsOnlyANewRelease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const table = "readmodels.order_status_v1"
	for _, tc := range []struct {
		id, fault, repair string
		tenants           bool
	}{
		{id: "history-missing", fault: "ALTER TABLE daybook.events DETACH PARTITION daybook.events_1"},
		{id: "log-unsafe:log_position", fault: "ALTER SEQUENCE daybook.log_position CACHE 10", repair: "ALTER SEQUENCE daybook.log_position CACHE 1"},
		{id: "log-unsafe:events", fault: "ALTER TABLE daybook.events DISABLE TRIGGER register", repair: "ALTER TABLE daybook.events ENABLE TRIGGER register"},
		{
			id:    "open-grant:order_status",
			fault: "GRANT USAGE ON SCHEMA readmodels TO PUBLIC; GRANT ALL ON " + table + " TO PUBLIC", repair: "REVOKE ALL ON " + table + " FROM PUBLIC",
		},
		{
			id: "row-security-bypassed:readmodels.order_status",
			fault: "DROP VIEW readmodels.order_status; CREATE VIEW readmodels.order_status AS SELECT key FROM " + table + ";" +
				"ALTER TABLE " + table + " ENABLE ROW LEVEL SECURITY",
			repair: "ALTER VIEW readmodels.order_status SET (security_invoker = true)",
		},
		{
			id: "tenant-security-missing:" + table, tenants: true,
			fault: "ALTER TABLE " + table + " DISABLE ROW LEVEL SECURITY", repair: "ALTER TABLE " + table + " ENABLE ROW LEVEL SECURITY",
		},
		{
			id:    "check-failed:consumers-of-appends",
			fault: `UPDATE daybook.shapes SET record = '{"types": 1}' WHERE scope = 'reader topic orders'`,
		},
	} {
		t.Run(tc.id, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
			release := func(views ...string) *daybook.App {
				app := daybook.New(pool, daybook.Config{Tenants: tc.tenants, MaxConns: apptest.FewConns, Logger: new(livetest.LogBuffer).Logger()})
				t.Cleanup(app.Close)
				apptest.RegisterOrders(app)
				for _, name := range views {
					app.Project(apptest.StatusView(name))
				}
				return app
			}
			first := apptest.Start(t, release("order_status"))
			if tc.id == "history-missing" {
				apptest.PlaceOrder(t, first, "1")
				livetest.Exec(t, pool, "SELECT setval('daybook.log_position', 100)")
				apptest.PlaceOrder(t, first, "2")
				livetest.Check(t, apptest.WaitIdle(t, first))
			}
			first.Close()
			if strings.HasPrefix(tc.id, "check-failed") { // the check reads the route of another program
				publisher := apptest.New(t, pool, withAggregate[paidAmount]("fine", "fine.paid"))
				publisher.Publish("orders", apptest.NewRecorder())
				livetest.Check(t, publisher.Migrate(t.Context()))
			}
			livetest.Exec(t, pool, tc.fault)

			next := release("order_status", "next")
			migrateErr := next.Migrate(t.Context())
			_, openErr := next.Open(t.Context())
			for _, err := range []error{migrateErr, openErr} {
				if apptest.WantError(t, err, `add "`+tc.id+`" to Config.Accept`); !errors.Is(err, daybook.ErrFinding) {
					t.Errorf("the error does not match ErrFinding: %v", err)
				}
			}
			if livetest.QueryValue[bool](t, pool, "SELECT to_regclass('readmodels.next') IS NOT NULL") {
				t.Error("the refused release was installed")
			}

			again := apptest.Start(t, release("order_status")) // it migrates too
			wantState := func(state string) {
				t.Helper()
				livetest.Eventually(t, "the App is ready, and "+state, func() bool {
					h := again.Health(t.Context())
					return h.Ready && h.State == state
				}, func() string { return again.Health(t.Context()).Reason })
			}
			wantState("critical")
			if tc.repair != "" {
				livetest.Exec(t, pool, tc.repair)
				wantState("running")
				livetest.Check(t, release("order_status", "next").Migrate(t.Context()))
			}
		})
	}
}

func TestMigrateRepairsWhatItCan(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	release := func(view string) func(*daybook.App) {
		return func(app *daybook.App) { app.Project(apptest.OrderStatus, apptest.StatusView(view)) }
	}
	_, err := migrateAndOpen(t, pool, daybook.Config{}, release("first"))
	livetest.Check(t, err)
	livetest.Exec(t, pool, "ALTER TABLE readmodels.order_status_v1 ENABLE ROW LEVEL SECURITY")
	_, err = migrateAndOpen(t, pool, daybook.Config{}, release("second"))
	livetest.Check(t, err)
	wantStoredFindings(t, pool)
}

func TestMigrateFillsNoOpenTable(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	orders := func(app *daybook.App) { apptest.RegisterOrders(app) }
	apptest.PlaceOrder(t, apptest.New(t, pool, orders), "1")
	livetest.Exec(t, pool, `CREATE SCHEMA IF NOT EXISTS readmodels; GRANT USAGE ON SCHEMA readmodels TO PUBLIC;
		ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO PUBLIC`)
	for _, inline := range []bool{true, false} {
		view := apptest.StatusView("status")
		view.Inline = inline
		app := apptest.New(t, pool, func(app *daybook.App) { orders(app); app.Project(view) })
		apptest.WantError(t, app.Migrate(t.Context()), `"open-grant:status"`, "ALTER DEFAULT PRIVILEGES")
		if livetest.QueryValue[bool](t, pool, "SELECT to_regclass('readmodels.status_v1') IS NOT NULL") &&
			livetest.QueryValue[bool](t, pool, "SELECT EXISTS (SELECT FROM readmodels.status_v1)") {
			t.Errorf("inline %t: the open table has rows", inline)
		}
	}
}

func TestReadersWaitWhileTheLogIsUnsafe(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App) { apptest.RegisterOrders(app); app.Project(apptest.OrderStatus) }
	app := apptest.Start(t, apptest.New(t, pool, register))
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	livetest.Exec(t, pool, "ALTER TABLE daybook.events DISABLE TRIGGER register")

	// The first order commits after the second. No lock tells the readers that it is open.
	slow, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer slow.Rollback(t.Context())
	_, err = app.WithTx(slow).Send(t.Context(), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	apptest.PlaceOrder(t, app, "2")
	if head, err := livetest.Engine(store).SafeHead(t.Context()); err != nil || !head.IsZero() {
		t.Fatalf("the safe head is %v (error %v), want it before the open append", head, err)
	}
	livetest.Check(t, slow.Commit(t.Context()))

	livetest.Exec(t, pool, "ALTER TABLE daybook.events ENABLE TRIGGER register")
	livetest.Check(t, apptest.WaitIdle(t, app))
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "placed")
	apptest.WantStatus(t, pool, apptest.OrderStatus, "2", "placed")
}

func TestCachedPositionsKeepAStreamInOrder(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) })
	apptest.PlaceOrder(t, app, "1")
	livetest.Exec(t, pool, "ALTER SEQUENCE daybook.log_position CACHE 10")

	// The transaction's session has cached positions, which the App's own connections then pass.
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = app.WithTx(tx).Send(t.Context(), "2", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	_, err = app.Send(t.Context(), "1", apptest.Pay{})
	livetest.Check(t, err)
	_, err = app.WithTx(tx).Send(t.Context(), "1", apptest.Ship{})
	livetest.Check(t, errors.Join(err, tx.Commit(t.Context())))

	const sql = "SELECT string_agg(version::text, ' ' ORDER BY position) FROM daybook.events WHERE stream_id = 'order-1'"
	if got := livetest.QueryValue[string](t, pool, sql); got != "1 2 3" {
		t.Errorf("the log has the versions %s, want them in order", got)
	}
}

func TestReleaseRestartsWithoutThePrivilegeOfACheck(t *testing.T) {
	t.Parallel()
	owner := pgtest.New(t)
	pool := livetest.RuntimeRole(t, owner, "daybook")
	open := func(aggregates ...func(*daybook.App)) error {
		app := daybook.New(pool, daybook.Config{Logger: new(livetest.LogBuffer).Logger()})
		defer app.Close()
		apptest.RegisterOrders(app)
		for _, register := range aggregates {
			register(app)
		}
		_, err := app.Open(t.Context())
		return err
	}
	livetest.Check(t, open())
	livetest.Exec(t, owner, "REVOKE ALL ON daybook.saga_names, daybook.shapes FROM "+livetest.QueryValue[string](t, pool, "SELECT quote_ident(current_user)"))
	livetest.Check(t, open())
	if err := open(withAggregate[paidAmount]("fine", "fine.paid")); !errors.Is(err, daybook.ErrFinding) || !strings.Contains(err.Error(), "GRANT ") {
		t.Errorf("a new release: got %v, want ErrFinding with the grants", err)
	}
}
