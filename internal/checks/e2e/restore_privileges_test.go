package e2e_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func registerShopWithSales(app *daybook.App) {
	apptest.RegisterOrders(app)
	app.Project(apptest.OrderStatus, projection.Projection{
		Name: "sales", Version: 1, Effects: projection.FromBeginning, Events: apptest.Events, Tables: []string{"sales"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE sales (number serial, tenant text NOT NULL)")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, _ projection.Event[apptest.Placed]) error {
			_, err := tx.Exec(ctx, "INSERT INTO sales (tenant) VALUES ('acme')")
			return err
		})},
	})
}

func TestPrivilegesAreStatedAgainAfterARestoreWithoutThem(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, backup := newPrivacyFixture(t), filepath.Join(t.TempDir(), "backup")
	app := apptest.Start(t, apptest.NewWithTenants(t, fx.pool, registerShopWithSales))
	_, err := app.Send(apptest.AddTenant(t, app, "acme"), "1", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	fx.runPGClient("pg_dump", "--format=custom", "--file="+backup)
	app.Close()

	owner := pgtest.Empty(t)
	fx.pool = owner
	fx.runPGClient("pg_restore", "--no-owner", "--no-acl", backup)
	_, err = pgstore.SetEpoch(t.Context(), owner, "", pgstore.EpochKeep)
	livetest.Check(t, err)
	wantPrivilegeFindings(t, owner, "privilege-excess:PUBLIC", "privilege-missing:PUBLIC")
	livetest.Check(t, postgres.Migrate(t.Context(), owner, postgres.MigrateConfig{}))
	wantPrivilegeFindings(t, owner)

	// The application's role needs only the grants of the deployment guide.
	worker := livetest.RuntimeRole(t, owner, "", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	app = apptest.Start(t, apptest.NewWithTenants(t, worker, registerShopWithSales))
	_, err = app.Send(daybook.WithTenant(t.Context(), "acme"), "2", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, app))
	if sales := livetest.QueryValue[int](t, owner, "SELECT count(*) FROM readmodels.sales"); sales != 2 {
		t.Errorf("got %d sales, want 2", sales)
	}

	reader := livetest.RuntimeRole(t, owner, "")
	role := livetest.QueryValue[string](t, reader, "SELECT quote_ident(current_user)")
	livetest.Exec(t, owner, strings.ReplaceAll(`DROP OWNED BY {role};
GRANT USAGE ON SCHEMA daybook, readmodels TO {role}; GRANT SELECT ON ALL TABLES IN SCHEMA readmodels TO {role}`, "{role}", role))
	if _, err := reader.Exec(t.Context(), "SELECT daybook.delete_streams('{order-acme/1}')"); !pgsql.Is(err, pgsql.InsufficientPrivilege) {
		t.Errorf("a reader calls delete_streams: got %v, want a denial", err)
	}
	livetest.Check(t, pgx.BeginFunc(t.Context(), reader, func(tx pgx.Tx) error {
		livetest.Exec(t, tx, "SET LOCAL daybook.tenant = 'acme'")
		if orders := livetest.QueryValue[int](t, tx, "SELECT count(*) FROM readmodels.order_status"); orders != 2 {
			t.Errorf("the tenant's reader sees %d orders, want 2", orders)
		}
		return nil
	}))

	// Migrate does not revoke what an administrator has granted to a role, but the App reports it.
	livetest.Exec(t, owner, "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA daybook TO "+role)
	found, err := app.Findings(t.Context())
	livetest.Check(t, err)
	i := slices.IndexFunc(found, func(f daybook.Finding) bool { return f.ID() == "privilege-excess:"+role })
	if i < 0 {
		t.Fatalf("got the findings %v, want one about the reader", found)
	}
	livetest.Exec(t, owner, strings.TrimPrefix(found[i].Remedy, "as the owner, run "))
	wantPrivilegeFindings(t, owner)
}

func wantPrivilegeFindings(t *testing.T, pool *pgxpool.Pool, want ...string) {
	t.Helper()
	listed, err := findingstore.List(t.Context(), pool, "")
	livetest.Check(t, err)
	var got []string
	for _, f := range listed {
		if strings.HasPrefix(f.Code, "privilege-") {
			got = append(got, f.ID())
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("got the findings %v, want %v", got, want)
	}
}
