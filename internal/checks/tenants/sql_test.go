package tenants

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

const noTenant = "DB014" // SQLSTATE

// forgetfulSums stores each reading with the sum of all so far. Its query lacks a condition on the tenant.
func forgetfulSums() projection.Projection {
	return tableProjection("sums", "tenant text, n int, total int, PRIMARY KEY (tenant, n)", func(ctx context.Context, tx pgx.Tx, e projection.Event[meterRead]) error {
		_, err := tx.Exec(ctx, "INSERT INTO sums SELECT $1, $2::int, $2 + coalesce(sum(n), 0) FROM sums", e.Metadata.Tenant, e.Payload.N)
		return err
	})
}

// startTwoTenants runs app until it has applied a reading of 500 by acme, and one of 7 by globex.
func startTwoTenants(t *testing.T, app *daybook.App) (acme, globex context.Context, stop func()) {
	t.Helper()
	stop = livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	acme, globex = apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "m", meterRead{meterStart, 500})
	viewsSend(t, globex, app, "m", meterRead{meterStart, 7})
	livetest.Check(t, apptest.WaitIdle(t, app))
	return acme, globex, stop
}

func wantNumber(t *testing.T, ctx context.Context, db daybook.DB, sql string, want int) {
	t.Helper()
	var got int
	if err := db.QueryRow(ctx, sql).Scan(&got); err != nil || got != want {
		t.Errorf("%s: got %d, %v, want %d", sql, got, err, want)
	}
}

func wantNoTenant(t *testing.T, db daybook.DB, sql string) {
	t.Helper()
	if _, err := db.Exec(t.Context(), sql); !pgsql.Is(err, noTenant) {
		t.Errorf("%s: got %v, want the SQLSTATE %s", sql, err, noTenant)
	}
}

// oneConnection returns a pool on which every statement meets its earlier plans.
func oneConnection(t *testing.T, pool *pgxpool.Pool) *pgxpool.Pool {
	cfg := pool.Config()
	cfg.MaxConns = 1
	cfg.ConnConfig.RuntimeParams["plan_cache_mode"] = "force_generic_plan"
	return livetest.Connect(t, cfg)
}

func TestSQLSeesOneTenantOrFails(t *testing.T) {
	t.Parallel()
	const totalsSQL, sumsSQL = "SELECT sum(value) FROM readmodels.totals", "SELECT max(total) FROM readmodels.sums"
	for _, role := range []string{"superuser", "owner", "application"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			super := newDatabase(t)
			owner := super
			if role == "owner" {
				owner = ownerRole(t, super)
			}
			livetest.Check(t, confinedApp(t, owner, meterTotals(1), forgetfulSums()).Migrate(t.Context()))
			pool := owner
			if role == "application" {
				pool = livetest.RuntimeRole(t, super, "daybook", "GRANT USAGE ON SCHEMA readmodels, sums_v1",
					"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels, sums_v1")
			}
			app := confinedApp(t, pool, meterTotals(1), forgetfulSums())
			acme, globex, _ := startTwoTenants(t, app)
			all := daybook.AllTenants(acme)

			pool = oneConnection(t, pool)
			db := app.SQL(pool)
			for range 2 {
				wantNumber(t, acme, db, totalsSQL, 500)
				wantNumber(t, globex, db, totalsSQL, 7)
				wantNumber(t, globex, db, sumsSQL, 7)
				wantNumber(t, all, db, totalsSQL, 507)
				wantNumber(t, daybook.WithTenant(all, "globex"), db, totalsSQL, 7)
				wantNoTenant(t, pool, totalsSQL)
				wantNoTenant(t, pool, "DELETE FROM readmodels.sums")
			}
			for ctx, want := range map[context.Context]error{
				t.Context(): eventstore.ErrNoTenant, daybook.WithTenant(all, ""): eventstore.ErrNoTenant, daybook.WithTenant(all, "acne"): eventstore.ErrUnknownTenant,
			} {
				_, err := db.Exec(ctx, totalsSQL)
				wantIs(t, err, want)
			}
			if _, err := db.Exec(daybook.WithTenant(all, "*"), totalsSQL); err == nil {
				t.Error("a tenant named * is served")
			}
			for _, table := range []string{"readmodels.totals_v1", `"sums_v1"."sums"`, "SUMS_V1.SUMS"} {
				_, err := db.Exec(globex, "SELECT FROM "+table)
				apptest.WantError(t, err, "has the rows of all tenants")
				wantNumber(t, all, db, "SELECT count(*) FROM "+table, 2)
			}
			if got, err := meterTotals(1).Get(globex, db, "m"); err != nil || got != 7 {
				t.Errorf("Get through App.SQL: got %d, %v, want 7", got, err)
			}

			livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
				livetest.Exec(t, tx, "SET LOCAL daybook.tenant = 'acme'")
				wantNumber(t, globex, app.SQL(tx), totalsSQL, 7)
				wantNumber(t, all, app.SQL(tx), totalsSQL, 507)
				wantNumber(t, all, tx, totalsSQL, 500) // the transaction keeps its own setting
				return nil
			}))

			// A plan outlasts the setting for which it was made.
			const plannedForAll = totalsSQL + " -- first for all"
			livetest.Exec(t, pool, "SET daybook.tenant = '*'")
			wantNumber(t, all, pool, plannedForAll, 507)
			if err := pool.QueryRow(all, totalsSQL).Scan(new(int)); !pgsql.Is(err, noTenant) {
				t.Errorf("a plan for one tenant that is run for all: got %v, want a refusal", err)
			}
			livetest.Exec(t, pool, "SET daybook.tenant = 'globex'")
			wantNumber(t, all, pool, plannedForAll, 7)

			livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "test", "test"))
			_, err := db.Exec(acme, totalsSQL)
			wantIs(t, err, eventstore.ErrTenantSuspended)
		})
	}
}

func TestReadersRoleSeesOneTenantOrFails(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	app := confinedApp(t, pool, meterTotals(1))
	livetest.Check(t, app.Migrate(t.Context()))
	_, globex, _ := startTwoTenants(t, app)
	reader := viewsRole(t, pool, viewsSQLGrants)
	const totalsSQL = "SELECT sum(value) FROM readmodels.totals"
	wantNumber(t, globex, app.SQL(reader), totalsSQL, 7)
	wantNoTenant(t, reader, totalsSQL)
	wantNumber(t, globex, reader, "SELECT count(*) FROM readmodels.totals_v1", 0)
	_, err := app.SQL(reader).Exec(daybook.AllTenants(globex), totalsSQL)
	apptest.WantError(t, err, "may not read all tenants")
}

func TestSQLOfAStoreWithoutTenantsIsUnchanged(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	app := daybook.New(pool, daybook.Config{MaxConns: apptest.FewConns})
	t.Cleanup(app.Close)
	registerMeters(app)
	app.Project(meterTotals(1), forgetfulSums())
	livetest.Check(t, app.Migrate(t.Context()))
	if app.SQL(pool) != daybook.DB(pool) {
		t.Error("App.SQL wraps the pool")
	}
	wantNumber(t, t.Context(), pool, "SELECT count(*) FROM daybook.sql_views() WHERE NOT daybook.is_confined(reader)", 2)
	wantNumber(t, t.Context(), pool, "SELECT count(*) FROM pg_namespace WHERE nspname LIKE 'sums%'", 1)
}

func TestReadAllNeedsATenantOrAll(t *testing.T) {
	t.Parallel()
	app := confinedApp(t, newDatabase(t), meterTotals(1))
	livetest.Check(t, app.Migrate(t.Context()))
	_, globex, _ := startTwoTenants(t, app)
	read := func(ctx context.Context) (tenants []string, _ error) {
		for e, err := range app.Store().ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
			if err != nil {
				return tenants, err
			}
			tenants = append(tenants, e.Metadata.Tenant)
		}
		return tenants, nil
	}
	all := daybook.AllTenants(globex)
	for ctx, want := range map[context.Context][]string{globex: {"globex"}, all: {"acme", "globex"}, daybook.WithTenant(all, "acme"): {"acme"}} {
		if got, err := read(ctx); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}
	for _, ctx := range []context.Context{t.Context(), daybook.WithTenant(all, ""), daybook.WithTenant(daybook.WithTenant(all, "acme"), "")} {
		if got, err := read(ctx); len(got) > 0 || !errors.Is(err, eventstore.ErrNoTenant) || !strings.Contains(err.Error(), "daybook.AllTenants") {
			t.Errorf("got %q, %v, want ErrNoTenant with its remedy", got, err)
		}
	}
	_, err := app.Send(all, "m", meterRead{meterStart, 1})
	wantIs(t, err, eventstore.ErrNoTenant)
}

func TestTablesAndKeysNeedTheTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	idle := func(context.Context, pgx.Tx, projection.Event[meterRead]) error { return nil }
	undeclared := tableProjection("undeclared", "tenant text", idle)
	undeclared.Tables = nil
	undeclared.ForeignTables = true
	for want, p := range map[string]projection.Projection{
		"the table plain":         tableProjection("plain", "n int", idle),
		"the key keyed_pkey":      tableProjection("keyed", "tenant text, n int PRIMARY KEY", idle),
		"the key covered_n_":      tableProjection("covered", "tenant text, n int, UNIQUE (n) INCLUDE (tenant)", idle),
		"the key apart_during_":   tableProjection("apart", "tenant text, during int4range, EXCLUDE USING gist (during WITH &&)", idle),
		"the table unlisted":      tableProjection("listed", "tenant text); CREATE TABLE unlisted (n int", idle),
		"field Tables: is empty,": undeclared,
		"the function total is":   tableProjection("bound", "tenant text); CREATE FUNCTION total() RETURNS bigint RETURN (SELECT count(*) FROM bound", idle),
		"the function fixed is": tableProjection("pathed", "tenant text); CREATE FUNCTION fixed() RETURNS bigint LANGUAGE sql "+
			"SET search_path FROM CURRENT AS 'SELECT count(*) FROM pathed'; SELECT (1", idle),
	} {
		pool := newDatabase(t)
		apptest.WantError(t, confinedApp(t, pool, p).Migrate(t.Context()), want, "Global: true")
		p.Global = true
		livetest.Check(t, confinedApp(t, pool, p).Migrate(t.Context()))
	}
	serial := tableProjection("numbered", "tenant text, id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY UNIQUE, k text, UNIQUE (k, tenant)", idle)
	livetest.Check(t, confinedApp(t, newDatabase(t), serial).Migrate(t.Context()))
}

func TestViewsOfSetupShowOneTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const objects = `tenant text, n int, total bigint);
CREATE VIEW large AS SELECT * FROM readings WHERE n > 5;
CREATE VIEW total AS SELECT sum(r.n) AS n FROM readings r;
CREATE VIEW doubled AS SELECT 2 * n AS n FROM total;
CREATE FUNCTION so_far() RETURNS bigint RETURN (SELECT n FROM total`
	readings := tableProjection("readings", objects, func(ctx context.Context, tx pgx.Tx, e projection.Event[meterRead]) error {
		_, err := tx.Exec(ctx, "INSERT INTO readings VALUES ($1, $2, coalesce(so_far(), 0))", e.Metadata.Tenant, e.Payload.N)
		return err
	})
	readings.Tables = append(readings.Tables, "large", "total")
	pool := ownerRole(t, newDatabase(t))
	app := confinedApp(t, pool, readings)
	livetest.Check(t, app.Migrate(t.Context()))
	_, globex, _ := startTwoTenants(t, app)
	check := func() {
		t.Helper()
		for sql, want := range map[string][2]int{
			"SELECT sum(n) FROM readmodels.large":        {7, 507},
			"SELECT n FROM readmodels.total":             {7, 507},
			"SELECT n FROM readings_v1.doubled":          {14, 1014},
			"SELECT sum(total) FROM readmodels.readings": {0, 0},
		} {
			wantNumber(t, globex, app.SQL(pool), sql, want[0])
			wantNumber(t, daybook.AllTenants(globex), app.SQL(pool), sql, want[1])
			wantNoTenant(t, pool, sql)
		}
	}
	check()
	livetest.Check(t, app.Migrate(t.Context()))
	rebuildProjection(t, pool, "readings")
	check()
	wantFindings(t, app)
	livetest.Check(t, app.Tenants().Suspend(t.Context(), "acme", "test", "test"))
	_, err := app.Tenants().Delete(t.Context(), "acme", "test", "test")
	livetest.Check(t, err)
	wantNumber(t, daybook.AllTenants(globex), app.SQL(pool), "SELECT n FROM readmodels.total", 7)
}

// The handler is inline, so that its results and its error are those of the command.
func TestHandlersReadOnlyTheirTenant(t *testing.T) {
	t.Parallel()
	var statement func(context.Context, pgx.Tx) error
	const columns = "tenant text, k text); CREATE INDEX by_k ON names (lower(k)); CREATE VIEW counted AS (SELECT count(*) AS n FROM names"
	names := tableProjection("names", columns, func(ctx context.Context, tx pgx.Tx, _ projection.Event[meterRead]) error { return statement(ctx, tx) })
	names.Inline = true
	pool := newDatabase(t)
	app := confinedApp(t, pool, names)
	livetest.Check(t, app.Migrate(t.Context()))
	acme := apptest.AddTenant(t, app, "acme")
	livetest.Exec(t, pool, `
INSERT INTO names_v1.names SELECT CASE WHEN i <= 2000 THEN 'acme' ELSE 'globex' END, 'K' || i FROM generate_series(1, 3000) i;
ANALYZE names_v1.names`)
	send := func(f func(context.Context, pgx.Tx) error) error {
		statement = f
		_, err := app.Send(acme, "m", meterRead{meterStart, 1})
		return err
	}
	livetest.Check(t, send(func(ctx context.Context, tx pgx.Tx) error {
		wantNumber(t, ctx, tx, "SELECT count(*) FROM names", 2000)
		wantNumber(t, ctx, tx, "SELECT n FROM counted", 2000)
		wantNumber(t, daybook.AllTenants(ctx), app.SQL(tx), "SELECT count(*) FROM names", 3000)
		wantNumber(t, ctx, tx, "SELECT count(*) FROM readmodels.names", 2000)
		if plan := fmt.Sprint(livetest.QueryColumn[string](t, tx, "EXPLAIN SELECT FROM names WHERE lower(k) = 'k7'")); !strings.Contains(plan, "by_k") {
			t.Errorf("the lookup does not use the index on its expression: %s", plan)
		}
		return nil
	}))
	apptest.WantError(t, send(func(ctx context.Context, tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT count(*) FROM names_v1.names").Scan(new(int))
	}), "names names_v1.names, which has the rows of all tenants")
	apptest.WantError(t, send(func(ctx context.Context, _ pgx.Tx) error {
		projection.Queue(ctx, "INSERT INTO names SELECT 'acme', k FROM names_v1.names")
		return nil
	}), "has the rows of all tenants")

	livetest.Exec(t, pool, `DROP SCHEMA "names_v1$" CASCADE`)
	idle := func(context.Context, pgx.Tx) error { return nil }
	apptest.WantError(t, send(idle), "which shows the handlers one tenant, is missing")
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Check(t, send(idle))
}
