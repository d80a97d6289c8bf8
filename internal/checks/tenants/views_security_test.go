package tenants

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// The grants of the manual.
const (
	viewsSQLGrants = `GRANT USAGE ON SCHEMA readmodels TO reader; GRANT SELECT ON ALL TABLES IN SCHEMA readmodels TO reader;
ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO reader;`
	viewsReaderGrants = `GRANT USAGE ON SCHEMA daybook TO reader;
GRANT SELECT ON daybook.consumers, daybook.segments, daybook.projection_versions, daybook.projection_pending TO reader;`
)

// viewsRole connects as a new role, which grants calls "reader".
func viewsRole(t *testing.T, owner *pgxpool.Pool, grants string) *pgxpool.Pool {
	t.Helper()
	cfg := owner.Config()
	cfg.ConnConfig.User, cfg.ConnConfig.Password, cfg.MaxConns = "reader "+rand.Text(), rand.Text(), 1
	role := pgsql.Quote(cfg.ConnConfig.User)
	livetest.Exec(t, owner, "CREATE ROLE "+role+" LOGIN PASSWORD '"+cfg.ConnConfig.Password+"';"+strings.ReplaceAll(grants, "TO reader", "TO "+role))
	t.Cleanup(func() { livetest.Exec(t, owner, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	return livetest.Connect(t, cfg)
}

// The workers run as a role that does not own the tables, so the policies apply to them too.
func TestRowSecurityInEveryVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	livetest.Exec(t, pool, "CREATE SCHEMA IF NOT EXISTS readmodels;"+effectsSQL)
	workers := livetest.RuntimeRole(t, pool, "daybook", "ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES")
	analyst := viewsRole(t, pool, viewsSQLGrants)
	service := viewsRole(t, pool, viewsSQLGrants+viewsReaderGrants+"GRANT SELECT (name, state, arrival) ON daybook.tenants TO reader")
	deploy := func(version int) (owner, app *daybook.App) {
		register := func(app *daybook.App) {
			registerMeters(app)
			app.EventTable("history", version)
			app.Project(meterTotals(version), meterUsage(version, new(atomic.Bool)), meterCopies(version))
		}
		owner, app = apptest.NewWithTenants(t, pool, register), apptest.NewWithTenants(t, workers, register)
		livetest.Check(t, owner.Migrate(t.Context()))
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		return owner, app
	}
	check := func(app *daybook.App, more ...string) {
		t.Helper()
		livetest.Check(t, apptest.WaitIdle(t, app))
		for _, relation := range append(more, "totals", "totals_v1", "usage", "copies", "history") {
			query := "SELECT tenant FROM readmodels." + relation
			livetest.Check(t, pgx.BeginFunc(t.Context(), analyst, func(tx pgx.Tx) error {
				livetest.Exec(t, tx, "SELECT set_config('daybook.tenant', 'acme', true)")
				if got := livetest.QueryColumn[string](t, tx, query); !slices.Equal(got, []string{"acme"}) {
					t.Errorf("%s shows acme the rows of %q", relation, got)
				}
				return nil
			}))
			if strings.Contains(relation, "_v") {
				wantNumber(t, t.Context(), analyst, "SELECT count(*) FROM readmodels."+relation, 0)
			} else {
				wantNoTenant(t, analyst, query)
			}
		}
	}

	owner, app := deploy(1)
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "m", meterRead{meterStart, 1})
	viewsSend(t, globex, app, "m", meterRead{meterStart, 2})
	check(app)
	projections := admin.New(pool, "")
	for _, name := range []string{"totals", "usage", "copies", "history"} {
		livetest.Check(t, projections.Rebuild(t.Context(), name))
	}
	livetest.Check(t, owner.Migrate(t.Context())) // runs the Setup of the handlers' shadows
	check(app)
	_, app = deploy(2)
	check(app, "totals_v2")

	livetest.Exec(t, pool, "UPDATE readmodels.totals_v2 SET value = 1")
	report, err := projections.Verify(t.Context(), "totals", nil)
	if err != nil || report.Different != 1 {
		t.Fatalf("got %+v, %v, want the row of globex to differ", report, err)
	}
	err = projections.Repair(t.Context(), "totals", report.Differences[0].Key)
	if got, readErr := meterTotals(2).Get(globex, service, "m"); errors.Join(err, readErr) != nil || got != 2 {
		t.Errorf("got %d, %v, %v after the repair, want 2", got, err, readErr)
	}
	_, err = meterTotals(2).Get(globex, analyst, "m")
	apptest.WantError(t, err, "grants of a reader")
}

func TestUnprotectedTablesAreFindings(t *testing.T) {
	t.Parallel()
	pool := newDatabase(t)
	shared, undeclared, global := meterCopies(1), meterCopies(1), meterTotals(1)
	shared.Name, shared.Tables, shared.Setup = "shared", []string{"shared"}, deletionCopy("shared", "owner", true).Setup
	undeclared.Name, undeclared.Tables, undeclared.Setup, undeclared.ForeignTables = "undeclared", nil, nil, true
	global.Name, global.Global, shared.Global = "global", true, true
	app := apptest.NewWithTenants(t, pool, func(app *daybook.App) {
		registerMeters(app)
		app.EventTable("history", 1)
		app.Project(meterTotals(1), meterCopies(1), meterUsage(1, nil), shared, undeclared, global)
	})
	want := func(ids ...string) {
		t.Helper()
		found, err := app.Findings(t.Context())
		var got []string
		for _, f := range found {
			got = append(got, f.ID())
		}
		slices.Sort(got)
		if err != nil || !slices.Equal(got, ids) {
			t.Errorf("got %q, %v, want %q", got, err, ids)
		}
	}
	livetest.Check(t, app.Migrate(t.Context()))
	want()
	livetest.Exec(t, pool, "ALTER TABLE readmodels.totals_v1 DISABLE ROW LEVEL SECURITY; DROP POLICY daybook_tenant ON copies_v1.copies")
	want("tenant-security-missing:copies_v1.copies", "tenant-security-missing:readmodels.totals_v1")
	livetest.Exec(t, pool, "ALTER TABLE readmodels.totals_v1 ENABLE ROW LEVEL SECURITY; CREATE OR REPLACE VIEW readmodels.totals WITH (security_invoker) AS TABLE readmodels.totals_v1")
	want("tenant-security-missing:copies_v1.copies", "tenant-security-missing:readmodels.totals_v1")
	livetest.Check(t, app.Migrate(t.Context()))
	want()
}

func TestHandlersCannotChangeAnotherTenantsRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, careless := newDatabase(t), modelEmails
	careless.OnForget = func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "DELETE FROM emails WHERE subject = $1", subject)
		return err
	}
	careless.Handlers = append(slices.Clip(careless.Handlers), projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[deletionJoined]) error {
		projection.Queue(ctx, "UPDATE emails SET email = 'changed' WHERE subject = $1", e.Payload.Note)
		return nil
	}))
	app, _ := deletionApp(t, pool)
	app.Project(careless)
	apptest.Start(t, app)
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "1", deletionJoin{User: "u", Email: "a", Note: "u"})
	viewsSend(t, globex, app, "1", deletionJoin{User: "u", Email: "g"})
	livetest.Check(t, apptest.WaitIdle(t, app))
	rebuildProjection(t, pool, "emails")

	viewsSend(t, acme, app, "2", deletionJoin{User: "v", Note: "u"})
	livetest.Check(t, apptest.WaitIdle(t, app))
	want := func(emails ...string) {
		t.Helper()
		if got := livetest.QueryColumn[string](t, pool, "SELECT email FROM readmodels.emails WHERE subject = 'u' ORDER BY tenant"); !slices.Equal(got, emails) {
			t.Errorf("got %q, want %q", got, emails)
		}
	}
	want("changed", "g")
	livetest.Check(t, app.Erasures().Start(acme, erasure.Request{Tenant: "acme", Subject: "u", Actor: "test", Reason: "test"}))
	livetest.Until(t, pool, "the erasure completes", "SELECT bool_and(completed_at IS NOT NULL) FROM daybook.erasures")
	want("g")
}

func meterCopies(version int) projection.Projection {
	return projection.Projection{
		Name: "copies", Version: version, Effects: projection.FromBeginning, Events: meterEvents, Tables: []string{"copies"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE copies (tenant text, n int)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[meterRead]) error {
			projection.Queue(ctx, "INSERT INTO copies VALUES ($1, $2)", e.Metadata.Tenant, e.Payload.N)
			return nil
		})},
	}
}
