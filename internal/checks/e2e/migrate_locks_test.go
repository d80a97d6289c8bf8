package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// App.Migrate also runs DDL outside the store's migrations. Writers must get past it while it waits, and it names its blocker.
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
			if !c.config.Tenants {
				livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(apptest.OrderStatus) }).Migrate(t.Context()))
			}
			var log livetest.LogBuffer
			c.config.Logger = log.Logger()
			app := daybook.New(pool, c.config)
			defer app.Close()
			apptest.RegisterOrders(app)
			app.Project(indexed)
			write := "LOCK TABLE " + c.table + " IN ROW EXCLUSIVE MODE"
			livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(held pgx.Tx) error {
				livetest.Exec(t, held, write)
				ctx, giveUp := context.WithCancel(t.Context())
				defer giveUp()
				var migration errgroup.Group
				migration.Go(func() error { return app.Migrate(ctx) })
				livetest.Until(t, pool, "Migrate waits", "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = $1::text::regclass)", c.table)
				livetest.Exec(t, pool, "SET LOCAL lock_timeout = '1min'; "+write)

				blocker := fmt.Sprintf("session %d (", held.Conn().PgConn().PID())
				livetest.Eventually(t, "Migrate logs its blocker", func() bool { return strings.Contains(log.String(), blocker) })
				giveUp()
				if err := migration.Wait(); !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), blocker) {
					t.Errorf("got %v, want a cancellation that names %s", err, blocker)
				}
				return nil
			}))
			livetest.Check(t, app.Migrate(t.Context()))
		})
	}
}

// Autovacuum gives way only to a lock request that waits for deadlock_timeout. No writer may queue behind that request.
func TestNewIndexWaitsLongEnoughToDisplaceVacuum(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const table = "readmodels.order_status_v1"
	pool := pgtest.New(t)
	view := apptest.OrderStatus
	livetest.Check(t, apptest.New(t, pool, func(app *daybook.App) { app.Project(view) }).Migrate(t.Context()))
	view.Indexes = [][]string{{"status"}}
	app := apptest.New(t, pool, func(app *daybook.App) { app.Project(view) })
	var migration errgroup.Group
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(vacuum pgx.Tx) error {
		livetest.Exec(t, vacuum, "LOCK TABLE "+table+" IN SHARE UPDATE EXCLUSIVE MODE")
		migration.Go(func() error { return app.Migrate(t.Context()) })
		livetest.Until(t, pool, "Migrate has waited for deadlock_timeout", `
SELECT EXISTS (SELECT FROM pg_locks WHERE relation = $1::text::regclass AND now() - waitstart > current_setting('deadlock_timeout')::interval)`, table)
		livetest.Exec(t, pool, "SELECT; LOCK TABLE "+table+" IN ROW EXCLUSIVE MODE NOWAIT")
		return nil
	}))
	livetest.Check(t, migration.Wait())
}
