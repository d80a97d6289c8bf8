package tenants

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// unconfineSQL gives the read models the state that release 0.7 leaves after `daybook migrate`, with a sum that has leaked.
const unconfineSQL = `
UPDATE daybook.migrations SET applied_at = clock_timestamp() WHERE version >= 71;
DROP SCHEMA "sums_v1$" CASCADE;
CREATE OR REPLACE VIEW readmodels.sums WITH (security_invoker) AS SELECT * FROM sums_v1.sums;
CREATE OR REPLACE VIEW readmodels.totals WITH (security_invoker) AS SELECT * FROM readmodels.totals_v1 WHERE value > 0;
CREATE POLICY daybook_named ON sums_v1.sums AS RESTRICTIVE USING (daybook.is_own_statement() OR true);
CREATE POLICY daybook_owner ON sums_v1.sums TO current_user USING (true);
ALTER TABLE sums_v1.sums FORCE ROW LEVEL SECURITY;
UPDATE sums_v1.sums SET total = 507 WHERE tenant = 'globex'`

func convertedApp(t *testing.T, pool *pgxpool.Pool, projections ...projection.Definition) *daybook.App {
	app := daybook.New(pool, daybook.Config{
		Tenants: true, Accept: []string{"tenant-sql-converted"}, MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	t.Cleanup(app.Close)
	registerMeters(app)
	app.Project(projections...)
	return app
}

func awaitRebuilds(t *testing.T, app *daybook.App, pool *pgxpool.Pool) {
	t.Helper()
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Until(t, pool, "the builds are active", "SELECT count(*) = 0 FROM daybook.projection_versions WHERE role = 'building'")
}

func TestMigrateConfinesAnEarlierStore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	super := newDatabase(t)
	pool := ownerRole(t, super)
	app := confinedApp(t, pool, meterTotals(1), forgetfulSums())
	livetest.Check(t, app.Migrate(t.Context()))
	_, globex, stop := startTwoTenants(t, app)
	stop()
	reader := viewsRole(t, super, "GRANT USAGE ON SCHEMA readmodels TO reader; GRANT SELECT ON readmodels.sums, sums_v1.sums TO reader")
	viewsRole(t, super, "GRANT SELECT ON readmodels.totals TO reader; GRANT SELECT (state) ON daybook.tenants TO reader")
	livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), "sums")) // its rows may have leaked too
	livetest.Exec(t, pool, unconfineSQL+`;
CREATE SCHEMA reports;
CREATE VIEW reports.largest AS SELECT max(total) AS total FROM readmodels.sums;
CREATE POLICY positive ON sums_v1.sums AS RESTRICTIVE USING (n > 0)`)

	apptest.WantError(t, confinedApp(t, pool, meterTotals(1), forgetfulSums()).Migrate(t.Context()),
		"App.SQL", `add "tenant-sql-converted" to Config.Accept`, "view reports.largest reads readmodels.sums", "SET daybook.tenant = '*'")
	for want, sql := range map[string]string{
		`constraint "sums_pkey"`:      "INSERT INTO sums VALUES ($1, 1, 1) ON CONFLICT ON CONSTRAINT sums_pkey DO NOTHING",
		`"xmax" does not exist`:       "SELECT xmax FROM sums WHERE tenant = $1",
		"has the rows of all tenants": "SELECT FROM readmodels.totals_v1 WHERE tenant = $1",
	} {
		unfit := forgetfulSums()
		unfit.Handlers = []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[meterRead]) error {
			projection.Queue(ctx, sql, e.Metadata.Tenant)
			return nil
		})}
		apptest.WantError(t, convertedApp(t, pool, meterTotals(1), unfit).Migrate(t.Context()), `the handler of "meter.read" fails`, want)
	}
	wantNumber(t, globex, pool, "SELECT total FROM reports.largest", 507) // the refusals have changed nothing
	wantNumber(t, globex, pool, "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'trial%'", 0)

	livetest.Check(t, convertedApp(t, pool, meterTotals(1), forgetfulSums()).Migrate(t.Context()))
	app = confinedApp(t, pool, meterTotals(1), forgetfulSums())
	livetest.Check(t, app.Migrate(t.Context())) // the declaration is needed only once
	awaitRebuilds(t, app, pool)
	wantFindings(t, app)
	wantNumber(t, globex, app.SQL(pool), "SELECT total FROM reports.largest", 7)
	wantNumber(t, globex, app.SQL(reader), "SELECT max(total) FROM readmodels.sums", 7)
	wantNumber(t, globex, app.SQL(pool), "SELECT sum(value) FROM readmodels.totals", 7)
	wantNumber(t, globex, pool, "SELECT count(*) FROM pg_views WHERE viewname = 'totals' AND definition LIKE '%value > 0%'", 1)
	wantNoTenant(t, pool, "TABLE readmodels.totals")
	const policiesSQL = "SELECT polname::text FROM pg_policy p JOIN pg_class c ON c.oid = polrelid WHERE c.oid = 'sums_v1.sums'::regclass AND NOT relforcerowsecurity ORDER BY 1"
	if got := livetest.QueryColumn[string](t, pool, policiesSQL); !slices.Equal(got, []string{"daybook_rows", "daybook_tenant", "positive"}) {
		t.Errorf("got the policies %q, want those for other roles and the application's own", got)
	}

	viewsSend(t, globex, app, "m", meterRead{meterStart, 1})
	livetest.Check(t, apptest.WaitIdle(t, app))
	wantNumber(t, globex, app.SQL(pool), "SELECT total FROM reports.largest", 8)
}

func TestRowsOfAGlobalProjectionAreRebuiltWhenItIsConfined(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, version := range []int{1, 2} { // the second is still being built
		pool := newDatabase(t)
		sums := forgetfulSums()
		livetest.Check(t, confinedApp(t, pool, sums).Migrate(t.Context()))
		sums.Version, sums.Global, sums.ManualSwitch = version, true, true
		app := confinedApp(t, pool, forgetfulSums(), sums)
		if version == 1 {
			app = confinedApp(t, pool, sums)
		}
		livetest.Check(t, app.Migrate(t.Context()))
		_, globex, stop := startTwoTenants(t, app)
		table := map[int]string{1: "sums_v1.sums", 2: "sums_v2.sums"}[version]
		livetest.Until(t, pool, "the handler has read both tenants", "SELECT max(total) = 507 FROM "+table)
		stop()

		sums.Global, sums.ManualSwitch = false, false
		app = confinedApp(t, pool, sums)
		livetest.Check(t, app.Migrate(t.Context()))
		awaitRebuilds(t, app, pool)
		wantNumber(t, globex, app.SQL(pool), "SELECT max(total) FROM readmodels.sums", 7)
	}
}
