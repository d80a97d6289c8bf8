package e2e_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func wantFindingIDs(t *testing.T, app *daybook.App, want ...string) {
	t.Helper()
	found, err := app.Findings(t.Context())
	var got []string
	for _, f := range found {
		got = append(got, f.ID())
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the findings are %q (error %v), want %q", got, err, want)
	}
}

func TestDamagedLogIsReportedAndNotLoaded(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
	register := func(app *daybook.App) { apptest.RegisterOrders(app) }
	app := apptest.New(t, pool, register)
	apptest.PlaceOrder(t, app, "1")
	livetest.Exec(t, pool, "SELECT setval('daybook.log_position', 100)")
	apptest.PlaceOrder(t, app, "2")
	wantFindingIDs(t, app)

	livetest.Exec(t, pool, `ALTER TABLE daybook.events DETACH PARTITION daybook.events_1;
		ALTER SEQUENCE daybook.log_position CACHE 10; ALTER TABLE daybook.outbox DISABLE TRIGGER register;
		CREATE OR REPLACE FUNCTION daybook.server_timeline() RETURNS bigint RETURN 0`)
	app = apptest.New(t, pool, register)
	wantFindingIDs(t, app, "history-missing", "log-unsafe:log_position", "log-unsafe:outbox", "restore-undetected")
	if _, err := app.Send(t.Context(), "1", apptest.Pay{}); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("a command on the missing stream: got %v, want ErrHistory", err)
	}
}

func TestExposedTablesAreReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, moved := pgtest.New(t), apptest.StatusView("status")
	moved.Version, moved.CompatibleWith, moved.Schema = 2, 1, "reports"
	livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(apptest.StatusView("status")) }).Migrate(t.Context()))
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(moved) }))
	livetest.Check(t, apptest.WaitIdle(t, app))
	livetest.Exec(t, pool, "ALTER TABLE reports.status_v2 ENABLE ROW LEVEL SECURITY")
	wantFindingIDs(t, app, "row-security-bypassed:reports.status", "sql-view-stale:readmodels.status", "row-security-missing:readmodels.status_v1")

	livetest.Exec(t, pool, "DROP VIEW readmodels.status; ALTER TABLE readmodels.status_v1 ENABLE ROW LEVEL SECURITY")
	livetest.Check(t, app.Migrate(t.Context()))
	wantFindingIDs(t, app)
}

func TestSQLViewsThatCannotObeyRowSecurityAreReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, func(app *daybook.App) {
		app.Project(apptest.StatusView("limited"))
		app.Project(apptest.StatusView("rewritten"))
	})
	livetest.Check(t, app.Migrate(t.Context()))
	wantFindingIDs(t, app) // the release starts
	livetest.Exec(t, pool, `DROP VIEW readmodels.rewritten; CREATE VIEW readmodels.rewritten AS SELECT key FROM readmodels.rewritten_v1;
		GRANT SELECT (key) ON readmodels.limited TO PUBLIC;
		ALTER TABLE readmodels.limited_v1 ENABLE ROW LEVEL SECURITY; ALTER TABLE readmodels.rewritten_v1 ENABLE ROW LEVEL SECURITY`)
	livetest.Check(t, app.Migrate(t.Context()))
	wantFindingIDs(t, app, "row-security-bypassed:readmodels.rewritten", "sql-view-denied:readmodels.limited:PUBLIC")

	livetest.Exec(t, pool, "REVOKE SELECT ON readmodels.limited FROM PUBLIC; ALTER VIEW readmodels.rewritten SET (security_invoker = true)")
	wantFindingIDs(t, app)
}

func TestRebuiltWindowKeepsItsPoliciesAndPublication(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app); app.Project(ordersPerHour) }))
	apptest.PlaceOrder(t, app, "1")
	name := ordersPerHour.ConsumerRef().Name
	table := name + "_v1." + name
	livetest.Exec(t, pool, "ALTER TABLE "+table+" ENABLE ROW LEVEL SECURITY, REPLICA IDENTITY FULL; CREATE POLICY none ON "+table+
		" USING (false); CREATE PUBLICATION windows FOR TABLE "+table)
	before := livetest.QueryValue[uint32](t, pool, "SELECT $1::text::regclass::oid", table)
	livetest.Check(t, versions.Rebuild(t.Context(), pool, "daybook", name))
	livetest.Until(t, pool, "the rebuild has finished", "SELECT $1::text::regclass::oid <> $2", table, before)
	got := livetest.QueryValue[string](t, pool, `
SELECT concat_ws(' ', relrowsecurity, relreplident, (SELECT polname FROM pg_policy WHERE polrelid = c.oid),
                 (SELECT count(*) FROM pg_publication_rel WHERE prrelid = c.oid), (SELECT reloptions FROM pg_class WHERE oid = $2::text::regclass))
  FROM pg_class c WHERE oid = $1::text::regclass`, table, "readmodels."+name)
	if want := "t f none 1 {security_invoker=true}"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
