package e2e_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// App.Migrate also runs DDL outside the store's migrations. Writers must get past it while it waits.
func TestWritersPassAnInstallationThatWaits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	indexed := apptest.OrderStatus
	indexed.Indexes = [][]string{{"status"}}
	for name, c := range map[string]struct {
		table  string
		config daybook.Config
	}{
		"an index on a view": {"readmodels.order_status_v1", daybook.Config{}},
		"tenants":            {"daybook.events", daybook.Config{Tenants: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.New(t)
			app := daybook.New(pool, c.config)
			defer app.Close()
			if !c.config.Tenants {
				livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(apptest.OrderStatus) }).Migrate(t.Context()))
			}
			apptest.RegisterOrders(app)
			app.Project(indexed)
			write := "LOCK TABLE " + c.table + " IN ROW EXCLUSIVE MODE"
			var migration errgroup.Group
			livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(held pgx.Tx) error {
				livetest.Exec(t, held, write)
				migration.Go(func() error { return app.Migrate(t.Context()) })
				livetest.Until(t, pool, "Migrate waits", "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = $1::text::regclass)", c.table)
				livetest.Exec(t, pool, "SET LOCAL lock_timeout = '1min'; "+write)
				return nil
			}))
			livetest.Check(t, migration.Wait())
		})
	}
}
