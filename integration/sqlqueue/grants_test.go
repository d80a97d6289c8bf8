package sqlqueue

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The schema public is open to the roles of a web API, as on Supabase.
func TestOpenDefaultGrantsAreFindings(t *testing.T) {
	t.Parallel()
	c := start(t)
	livetest.Exec(t, c.pool, `
CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE service_role BYPASSRLS; CREATE ROLE analyst;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated, service_role;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO analyst;
CREATE TABLE own ()`)
	newApp := func(schema string, register func(*daybook.App), accept ...string) *daybook.App {
		app := daybook.New(c.pool, daybook.Config{Schema: schema, Accept: accept, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
		t.Cleanup(app.Close)
		register(app)
		return app
	}
	wantOpen := func(app *daybook.App, want ...string) (remedies string) {
		t.Helper()
		found, err := app.Findings(t.Context())
		livetest.Check(t, err)
		var got []string
		for _, f := range found {
			if f.Code == "open-grant" {
				got = append(got, f.Subject)
				remedies += strings.TrimPrefix(f.Remedy, "as the owner, run ") + ";"
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %v, want open grants of %q", found, want)
		}
		return remedies
	}
	wantOpen(apptest.Start(t, newApp("", apptest.RegisterShop)))

	livetest.Exec(t, c.pool, "GRANT USAGE ON SCHEMA readmodels TO anon; ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO anon")
	b := c.broker()
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		view := apptest.StatusView("statuses")
		view.Schema = "public"
		view.StoreSchema = "public"
		app.Project(view)
		app.EventTable("history", 1)
		app.Publish("orders", b)
	}
	apptest.WantError(t, newApp("public", register).Migrate(t.Context()), `"open-grant:event-store"`, `"open-grant:sqlqueue"`)
	app := apptest.Start(t, newApp("public", register, "open-grant"))
	livetest.Eventually(t, "the queue is listed before it has a table", func() bool {
		listed, err := findingstore.List(t.Context(), c.pool, "public")
		livetest.Check(t, err)
		return slices.ContainsFunc(listed, func(f findingstore.Stored) bool {
			return f.ID() == "open-grant:sqlqueue" && strings.Contains(f.Cause, "default privileges give anon, authenticated access")
		})
	})
	adaptertest.Send(t, b, "orders")
	livetest.Exec(t, c.pool, wantOpen(app, "event-store", "history", "statuses", "sqlqueue"))
	adaptertest.Send(t, b, "later")
	wantOpen(app)
	readable := livetest.QueryColumn[string](t, c.pool, `
SELECT relname::text FROM pg_class WHERE relnamespace::regnamespace::text IN ('public', 'readmodels') AND has_table_privilege('anon', oid, 'SELECT') ORDER BY 1`)
	if want := []string{"own", "projection_complete"}; !slices.Equal(readable, want) { // the latter is granted to every role
		t.Errorf("anon reads %q after the remedies, want %q", readable, want)
	}

	livetest.Exec(t, c.pool, "GRANT SELECT ON statuses TO authenticated; GRANT ALL ON watermill_orders TO anon")
	wantOpen(app, "sqlqueue")
	livetest.Exec(t, c.pool, "ALTER TABLE watermill_orders ENABLE ROW LEVEL SECURITY")
	wantOpen(app)
}
