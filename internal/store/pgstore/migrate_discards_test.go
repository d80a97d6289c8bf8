package pgstore_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestMigrationKeepsTheDiscardsOfProjections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := storeAtVersion(t, 33)
	livetest.Exec(t, pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('view', 1, 'projection'), ('mail', 1, 'inbox');
INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors,
       first_failed_at, last_failed_at, handler, program, id, stream_id, stream_version, type, schema_version, flags, content_type, tenant,
       correlation_id, causation_id, actor, headers, data, recorded_at)
SELECT gen_random_uuid(), c.consumer, 1, 'order-' || s.state, 0, s.n, s.state, 'permanent', 1, 1, '', '{}', '{}',
       now(), now(), '', '', gen_random_uuid(), 'order-' || s.state, 1, 'placed', 1, 0, '', '', '', '', '', '', '', now()
  FROM unnest('{view,mail}'::text[]) c(consumer), unnest('{discarded,parked,applied,"taken over"}'::text[]) WITH ORDINALITY s(state, n)`)
	livetest.Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	want := func(after string, discards ...string) {
		t.Helper()
		got := livetest.QueryColumn[string](t, pool, "SELECT consumer || ' ' || stream_id FROM daybook.discards ORDER BY 1")
		if !slices.Equal(got, discards) {
			t.Errorf("after %s, the discards are %q, want %q", after, got, discards)
		}
	}
	want("the migration", "view order-discarded")

	// Programs of the previous release change only the dead letters.
	livetest.Exec(t, pool, "UPDATE daybook.letters SET state = 'taken over' WHERE state = 'discarded'")
	want("a rebuild")
	livetest.Exec(t, pool, "UPDATE daybook.letters SET state = 'discarded' WHERE state = 'parked'")
	want("a discard", "view order-parked")
	livetest.Exec(t, pool, `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('view', -1, 'projection');
INSERT INTO daybook.discards SELECT consumer, -1, id, stream_id, stream_version, tenant FROM daybook.discards`)
	_, err := pool.Exec(t.Context(), "UPDATE daybook.letters SET state = 'parked' WHERE state = 'discarded'")
	if !pgsql.Is(err, "55006") {
		t.Errorf("an undo beside a rebuild that leaves the event out: got %v, want object_in_use", err)
	}
	livetest.Exec(t, pool, "DELETE FROM daybook.consumers WHERE version = -1")
	livetest.Exec(t, pool, "DELETE FROM daybook.letters")
	want("pruning", "view order-parked")
}
