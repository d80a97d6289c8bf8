package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

type meterHandler = func(context.Context, pgx.Tx, projection.Event[meterRead]) error

// tableProjection returns a projection with one table of its name.
func tableProjection(name, columns string, handle meterHandler) projection.Projection {
	return projection.Projection{
		Name: name, Version: 1, Effects: projection.FromBeginning, Events: meterEvents, Tables: []string{name}, Handlers: []projection.Handler{projection.Handle(handle)},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE "+name+" ("+columns+")")
			return err
		},
	}
}

// ownerRole connects as a new role that owns the store, and is no superuser.
func ownerRole(t *testing.T, super *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	database := pgsql.Quote(super.Config().ConnConfig.Database)
	role := viewsRole(t, super, "DROP SCHEMA daybook CASCADE; GRANT CREATE ON DATABASE "+database+" TO reader")
	cfg := role.Config()
	cfg.MaxConns = 4
	return livetest.Connect(t, cfg)
}

func confinedApp(t *testing.T, pool *pgxpool.Pool, projections ...projection.Definition) *daybook.App {
	app := daybook.New(pool, daybook.Config{
		Tenants: true, MaxConns: apptest.FewConns, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Projections: projection.Config{Attempts: 1},
	})
	t.Cleanup(app.Close)
	registerMeters(app)
	app.Project(projections...)
	return app
}

// wantFindings compares the codes of the App's findings about tenants and backups.
func wantFindings(t *testing.T, app *daybook.App, want ...string) {
	t.Helper()
	found, err := app.Findings(t.Context())
	var got []string
	for _, f := range found {
		if strings.HasPrefix(f.Code, "tenant-") || f.Code == "backup-denied" {
			got = append(got, f.Code)
		}
	}
	slices.Sort(got)
	if got = slices.Compact(got); err != nil || !slices.Equal(got, want) {
		t.Errorf("got the findings %q, %v, want %q", got, err, want)
	}
}

func copyInto(ctx context.Context, tx pgx.Tx, table string, tenant any, n int) error {
	_, err := tx.CopyFrom(ctx, pgx.Identifier{table}, []string{"tenant", "n"}, pgx.CopyFromRows([][]any{{tenant, n}}))
	return err
}

// The handler is inline, so that its error is that of the command.
func TestHandlersWriteOnlyTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const refused = "in journal_v1.journal: fill the column tenant"
	var statement func(context.Context, pgx.Tx) error
	journal := tableProjection("journal", "tenant text, n int, UNIQUE (tenant, n)", func(ctx context.Context, tx pgx.Tx, _ projection.Event[meterRead]) error {
		return statement(ctx, tx)
	})
	journal.Inline = true
	exec := func(sql string) func(context.Context, pgx.Tx) error {
		return func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, sql)
			return err
		}
	}
	pool := ownerRole(t, newDatabase(t))
	app := confinedApp(t, pool, journal)
	livetest.Check(t, app.Migrate(t.Context()))
	acme := apptest.AddTenant(t, app, "acme")

	// The table has the triggers of release b12a9cb, and a policy of release 0.7.
	livetest.Exec(t, pool, `
INSERT INTO journal_v1.journal VALUES ('acme', 1), ('globex', 2), (NULL, 3);
CREATE POLICY daybook_named ON journal_v1.journal AS RESTRICTIVE USING (true);
DROP TRIGGER daybook_tenant_new ON journal_v1.journal;
DROP TRIGGER daybook_tenant_all ON journal_v1.journal;
CREATE OR REPLACE TRIGGER daybook_tenant AFTER UPDATE OR DELETE ON journal_v1.journal FOR EACH ROW
  WHEN (OLD.tenant <> nullif(current_setting('daybook.handling', true), '')) EXECUTE FUNCTION daybook.refuse_other_tenant()`)
	_, err := app.Open(t.Context())
	apptest.WantError(t, err, "tenant-security-missing:journal_v1.journal")
	reader, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	livetest.Exec(t, reader, "SELECT FROM journal_v1.journal")
	migrated := make(chan error, 1)
	go func() { migrated <- app.Migrate(t.Context()) }()
	livetest.Until(t, pool, "Migrate waits for the table", "SELECT count(*) > 0 FROM pg_locks WHERE relation = 'journal_v1.journal'::regclass AND NOT granted")
	livetest.Exec(t, pool, "UPDATE journal_v1.journal SET n = n") // Migrate gives way
	livetest.Check(t, reader.Rollback(t.Context()))
	livetest.Check(t, <-migrated)
	wantFindings(t, app)

	send := func(f func(context.Context, pgx.Tx) error) error {
		statement = f
		_, err := app.Send(acme, "m", meterRead{meterStart, 1})
		return err
	}
	newRows := []func(context.Context, pgx.Tx) error{
		exec("INSERT INTO journal VALUES ('globex', 9)"),
		exec("INSERT INTO journal VALUES (NULL, 9) ON CONFLICT (tenant, n) DO UPDATE SET n = 10"),
		exec("UPDATE journal SET tenant = 'globex' WHERE n = 1"),
		exec("UPDATE journal SET tenant = NULL WHERE n = 1"),
		func(ctx context.Context, tx pgx.Tx) error { return copyInto(ctx, tx, "journal", "globex", 9) },
		func(ctx context.Context, tx pgx.Tx) error { return copyInto(ctx, tx, "journal", nil, 9) },
		func(ctx context.Context, tx pgx.Tx) error { // the handler of the inner command must not end the confinement
			statement = exec("SELECT")
			if _, err := app.WithTx(tx).Send(ctx, "inner", meterRead{meterStart, 1}, bus.WithKey("inner")); err != nil {
				return err
			}
			return exec("INSERT INTO journal VALUES ('globex', 9)")(ctx, tx)
		},
	}
	for _, f := range newRows {
		apptest.WantError(t, send(f), refused)
	}
	apptest.WantError(t, send(exec("INSERT INTO journal VALUES ('globex', 2) ON CONFLICT (tenant, n) DO UPDATE SET tenant = 'acme'")), refused)
	apptest.WantError(t, send(exec("TRUNCATE journal")), "is not a table")
	livetest.Check(t, send(exec("DELETE FROM journal WHERE n IN (2, 3)")))
	livetest.Check(t, send(exec("INSERT INTO journal SELECT 'acme', 5 + sum(n) FROM journal")))
	livetest.Check(t, send(exec("UPDATE journal SET n = n * 10")))
	if got := livetest.QueryColumn[int](t, pool, "SELECT n FROM journal_v1.journal ORDER BY n"); !slices.Equal(got, []int{2, 3, 10, 60}) {
		t.Errorf("got %v, want only the rows of acme to be summed and changed", got)
	}

	journal.Global = true // it reads all rows, but still writes only those of its tenant
	app = confinedApp(t, pool, journal)
	livetest.Check(t, app.Migrate(t.Context()))
	for _, sql := range []string{
		"INSERT INTO journal SELECT tenant, -n FROM journal",
		"UPDATE journal SET tenant = 'acme' WHERE n = 3",
		"DELETE FROM journal WHERE n = 2",
		"DELETE FROM journal WHERE n = 3",
	} {
		apptest.WantError(t, send(exec(sql)), refused)
	}
	apptest.WantError(t, send(exec("TRUNCATE journal")), "journal_v1.journal", "use DELETE")
}

func TestConfinedReadsLeaveDaybookWorking(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	super := newDatabase(t)
	pool := ownerRole(t, super)
	seen := tableProjection("seen", "tenant text, n int", func(ctx context.Context, tx pgx.Tx, e projection.Event[meterRead]) error {
		var rows int
		if err := tx.QueryRow(ctx, "SELECT count(*) FROM readmodels.totals WHERE tenant <> $1", e.Metadata.Tenant).Scan(&rows); err != nil {
			return err
		}
		if e.Payload.N == 7 && projection.Replaying(ctx) {
			return copyInto(ctx, tx, "seen", "acme", rows)
		}
		return copyInto(ctx, tx, "seen", e.Metadata.Tenant, rows)
	})
	global := tableProjection("everyone", "n int", func(ctx context.Context, _ pgx.Tx, _ projection.Event[meterRead]) error {
		projection.Queue(ctx, "INSERT INTO everyone SELECT count(*) FROM readmodels.totals")
		return nil
	})
	seen.Reads, global.Reads = []string{"totals"}, []string{"totals"}
	global.Global = true
	usage := window.New(window.Config[int]{
		Name: "usage", Version: 1, Events: meterEvents, Windows: window.Tumbling(time.Minute), Late: window.Freeze,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[meterRead]) (string, time.Time) { return e.Stream.ID, e.Payload.At },
			func(n int, _ projection.Event[meterRead]) (int, error) { return n + 1, nil })},
		OnFire: func(ctx context.Context, tx pgx.Tx, _ window.Row[int]) error {
			_, err := tx.Exec(ctx, "INSERT INTO readmodels.seen VALUES ('acme', 0)")
			return err
		},
	})
	totals := meterTotals(1)
	totals.Inline = true
	app := confinedApp(t, pool, totals, seen, global, usage)
	app.EventTable("history", 1)
	livetest.Check(t, app.Migrate(t.Context()))
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "m", meterRead{meterStart, 1})
	viewsSend(t, globex, app, "m", meterRead{meterStart, 2})
	livetest.Start(t, func(ctx context.Context) error { return app.Run(daybook.WithTenant(ctx, "acme")) }) // its workers serve all tenants
	livetest.Check(t, apptest.WaitIdle(t, app))
	want := func(db pgsql.DB, sql string, want ...string) {
		t.Helper()
		if got := livetest.QueryColumn[string](t, db, sql); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", sql, got, want)
		}
	}
	for _, name := range []string{"totals", "seen", "usage"} {
		rebuildProjection(t, pool, name)
	}
	want(pool, "SELECT tenant || n FROM readmodels.seen ORDER BY 1", "acme0", "globex0")
	want(pool, "SELECT n::text FROM readmodels.everyone", "2", "2")
	wantFindings(t, app)

	cfg := pool.Config()
	cfg.ConnConfig.RuntimeParams["daybook.tenant"] = "globex"
	named := livetest.Connect(t, cfg)
	for _, relation := range []string{"totals", "seen", "usage", "history"} {
		want(named, "SELECT tenant FROM readmodels."+relation, "globex")
	}
	if report, err := admin.New(named, "").Verify(t.Context(), "totals", nil); err != nil || report.Different != 0 {
		t.Errorf("got %+v, %v, want no difference", report, err)
	}

	livetest.Exec(t, pool, "INSERT INTO seen_v1.seen VALUES (NULL, 0)")
	deleter := confinedApp(t, named, totals)
	livetest.Check(t, deleter.Tenants().Suspend(t.Context(), "acme", "test", "test"))
	status, err := deleter.Tenants().Delete(t.Context(), "acme", "test", "test")
	if !errors.Is(err, daybook.ErrFinding) || !strings.Contains(fmt.Sprint(status.Unchecked), "seen_v1.seen has rows whose tenant is NULL") {
		t.Errorf("got %q, %v, want the row without a tenant to be reported", status.Unchecked, err)
	}
	want(super, "SELECT tenant FROM readmodels.totals UNION SELECT tenant FROM readmodels.seen WHERE tenant IS NOT NULL", "globex")

	viewsSend(t, globex, app, "m", meterRead{meterStart.Add(10 * time.Minute), 7})
	const parked = "SELECT count(*) > 0 FROM daybook.letters WHERE consumer = $1 AND errors::text LIKE '%row of another tenant%'"
	livetest.Until(t, pool, "OnFire fails", parked, "usage")
	livetest.Until(t, pool, "the event is applied", "SELECT count(*) = 2 FROM readmodels.seen WHERE tenant = 'globex'")
	livetest.Check(t, admin.New(pool, "").Rebuild(t.Context(), "seen"))
	livetest.Until(t, pool, "the rebuild fails", parked, "seen")
	want(pool, `SELECT count(*)::text FROM pg_trigger WHERE tgrelid = '"seen_v1$next".seen'::regclass AND tgname LIKE 'daybook_tenant%'`, "3")
}

func TestApplicationRoleSeesTheTenantItNames(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels")
	role := livetest.RuntimeRole(t, pool, "daybook", "ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES")
	const copied = 1500 // more than one round trip
	bulk := tableProjection("bulk", "tenant text, n numeric, id int GENERATED ALWAYS AS IDENTITY", func(ctx context.Context, tx pgx.Tx, e projection.Event[meterRead]) error {
		row := make([]any, 3)
		n, err := tx.CopyFrom(ctx, pgx.Identifier{"bulk"}, []string{"tenant", "n", "id"}, pgx.CopyFromSlice(copied, func(i int) ([]any, error) {
			return append(row[:0], e.Metadata.Tenant, i, i), nil
		}))
		if err == nil && n != copied {
			err = fmt.Errorf("CopyFrom returned %d", n)
		}
		return err
	})
	owner, app := confinedApp(t, pool, meterTotals(1), bulk), confinedApp(t, role, meterTotals(1), bulk)
	owner.EventTable("history", 1)
	app.EventTable("history", 1)
	livetest.Check(t, owner.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "m", meterRead{meterStart, 1})
	viewsSend(t, globex, app, "m", meterRead{meterStart, 2})
	livetest.Check(t, apptest.WaitIdle(t, app))
	if n := livetest.QueryValue[int](t, pool, "SELECT count(DISTINCT (tenant, n, id)) FROM readmodels.bulk"); n != 2*copied {
		t.Errorf("CopyFrom stored %d different rows, want %d", n, 2*copied)
	}

	conn, err := pgx.ConnectConfig(t.Context(), role.Config().ConnConfig)
	livetest.Check(t, err)
	defer conn.Close(t.Context())
	livetest.Exec(t, pool, "CREATE INDEX by_n ON bulk_v1.bulk (n); ANALYZE bulk_v1.bulk")
	wantIndex := func(sql string) {
		t.Helper()
		if plan := fmt.Sprint(livetest.QueryColumn[string](t, conn, sql)); !strings.Contains(plan, "by_n") {
			t.Errorf("%s does not use the index: %s", sql, plan)
		}
	}
	for _, named := range [][]string{{"acme", "globex"}, {"globex"}, {"acme", "globex"}} { // with one prepared statement
		livetest.Check(t, pgx.BeginFunc(t.Context(), conn, func(tx pgx.Tx) error {
			setting := "*"
			if len(named) == 1 {
				setting = named[0]
			}
			livetest.Exec(t, tx, "SELECT set_config('daybook.tenant', $1, true)", setting)
			for _, relation := range []string{"totals", "history"} {
				if got := livetest.QueryColumn[string](t, tx, "SELECT tenant FROM readmodels."+relation+" ORDER BY 1"); !slices.Equal(got, named) {
					t.Errorf("%s shows %q, want %q", relation, got, named)
				}
			}
			return nil
		}))
	}
	livetest.Exec(t, conn, "SET daybook.tenant = 'acme'")
	wantIndex("EXPLAIN SELECT FROM readmodels.bulk WHERE n = 7")

	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	for ctx, want := range map[context.Context][]string{globex: {"globex"}, daybook.AllTenants(t.Context()): {"acme", "globex"}} {
		var all, paged []string
		for e, err := range store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
			livetest.Check(t, err)
			all = append(all, e.Metadata.Tenant)
		}
		page, err := livetest.Engine(store).Log().ReadPage(ctx, eventstore.Position{}, eventstore.Filter{}, 10)
		for _, e := range page.Events {
			paged = append(paged, e.Metadata.Tenant)
		}
		if err != nil || !slices.Equal(all, want) || !slices.Equal(paged, want) {
			t.Errorf("ReadAll returned %q, and ReadPage %q, %v, want %q", all, paged, err, want)
		}
	}

	wantFindings(t, app)
	livetest.Exec(t, pool, "DROP INDEX history_v1.history_tenant_position_idx")
	wantFindings(t, app, "tenant-index-missing")
}
