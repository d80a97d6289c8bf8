package postgres_test

import (
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestMigrationDoesNotDeadlockWithErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tables := range [][2]string{{"erasures", "projection_versions"}, {"projection_versions", "erasures"}} {
		t.Run(tables[0], func(t *testing.T) {
			t.Parallel()
			pool := postgrestest.Empty(t)
			livetest.Check(t, postgres.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, 17))
			scan := beginTx(t, pool)
			mustExec(t, scan, "TABLE daybook."+tables[0])
			var migration errgroup.Group
			migration.Go(func() error { return postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}) })
			livetest.Until(t, pool, "the migration waits", "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND relation = $1::text::regclass)", "daybook."+tables[0])
			mustExec(t, scan, "TABLE daybook."+tables[1])
			mustCommit(t, scan)
			livetest.Check(t, migration.Wait())
		})
	}
}
