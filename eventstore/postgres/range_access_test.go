package postgres_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestNewTablePartitionsInheritAccessRules(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := smallRanges(t)
	mustExec(t, pool, `ALTER DEFAULT PRIVILEGES IN SCHEMA daybook GRANT SELECT ON TABLES TO PUBLIC;
		GRANT SELECT ON daybook.events TO PUBLIC; ALTER TABLE daybook.events ENABLE ROW LEVEL SECURITY`)
	skipPositions(t, openStore(t, pool, postgres.Config{}), 300)
	if !queryValue[bool](t, pool, "SELECT relrowsecurity FROM pg_class WHERE oid = 'daybook.events_401'::regclass") {
		t.Error("events_401 bypasses the policies of events")
	}
	if queryValue[bool](t, pool, "SELECT has_table_privilege('public', 'daybook.outbox_401', 'SELECT')") {
		t.Error("outbox_401 is readable, and outbox is not")
	}
}
