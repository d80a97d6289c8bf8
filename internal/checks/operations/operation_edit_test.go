package operations

import (
	"context"

	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// edit restarts the shop as a new build on development databases, which replaces all projections, tags and snapshots.
// The record of that start stays for the operations that follow.
var edit = operation{
	name: "edit",
	run: func(ctx context.Context, t *tenant) error {
		t.stop()
		pools := t.databases()
		for _, pool := range pools {
			livetest.Exec(t, pool, markSQL)
			if marked, err := development.IsMarked(ctx, pool); !marked {
				t.Fatalf("the database is not marked: %v", err)
			}
		}
		t.world.deployment = t.deploy(pools, t.broker)
		for _, pool := range pools {
			t.must(development.Unmark(ctx, pool))
		}
		return nil
	},
}

// markSQL sets the mark by hand, because the databases already have events.
const markSQL = `
CREATE SCHEMA daybook_development;
DO $$ BEGIN
  EXECUTE (SELECT format('COMMENT ON SCHEMA daybook_development IS ''Daybook: database %s of server %s is for development''', d.oid, s.system_identifier)
             FROM pg_database d, pg_control_system() s WHERE d.datname = current_database());
END $$`
