package browse

import (
	"fmt"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestSearchOfManyTenantsReadsFewRows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	ctx := t.Context()
	livetest.Exec(t, pool, `
SET LOCAL session_replication_role = replica;
UPDATE daybook.store SET tenants = true;
CREATE TEMP VIEW n AS SELECT i, 't' || i % 10000 AS tenant, 't' || i % 10000 || '/' || i AS key FROM generate_series(1, 21000) i;
INSERT INTO daybook.tenants (name, state, secret) SELECT DISTINCT tenant, 'active', ''::bytea FROM n;
INSERT INTO daybook.streams (stream_id, version, partition) SELECT 'c' || i % 5 || '-' || key, 1, 0 FROM n;
INSERT INTO daybook.sagas (saga, key, run, version, kind, state, progress, content_type, data, started_by, ended_at)
SELECT 'checkout', key, 1, 1, 'process', 'completed', '', '', '', gen_random_uuid(), now() FROM n;
INSERT INTO daybook.operations (id, scope, type, state, stream, finished_at)
SELECT gen_random_uuid(), tenant || '/', 'place', 'done', 'order-' || key, now() + i * interval '1 ms' FROM n;
INSERT INTO daybook.queued_commands (position, id, recorded_at, changed_at, hung_through, time_left, spent, failures, partition, schema_version,
       flags, line, behind, used_up, cancelled, declined, owner, key, type, content_type, tenant, correlation_id, causation_id, actor, headers, data)
SELECT i, gen_random_uuid(), now(), now(), 0, '0', '0', 0, 0, 1, 0, 1, false, false, false, '{}', tenant, '-' || key, 'mail', '', tenant, '', '', '', '', '' FROM n;
ANALYZE daybook.streams, daybook.sagas, daybook.operations (finished_at)`)
	pool.Reset() // a new session has no counts of earlier statements
	tx, err := pool.Begin(ctx)
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(ctx) }()
	_, err = tx.Exec(ctx, "SET LOCAL jit = off") // as in the console
	livetest.Check(t, err)

	began := time.Now()
	m, err := Reader{DB: tx}.Search(ctx, SearchQuery{Text: "20812"})
	t.Logf("%d keys took %v", len(m.Scope.Keys), time.Since(began))
	wantText(t, fmt.Sprintf("%v %d %q %v", names(m.Streams), len(m.Sagas), m.Scope.Next, err), `[c2-t812/20812] 1 "" <nil>`)
	found, err := commandadmin.Admin{DB: tx}.Find(ctx, commandadmin.Targets{IDs: m.Scope.IDs, Keys: m.Scope.Keys})
	t.Logf("with commands, %v", time.Since(began))
	wantText(t, fmt.Sprint(len(found.Commands), found.MoreOpen, found.MoreFinished, err), "2 true true <nil>")
	for table, most := range map[string]int{"streams": 100, "sagas": 100, "operations": 5100} {
		var read int
		livetest.Check(t, tx.QueryRow(ctx, `SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = $1`, table).Scan(&read))
		if read == 0 || read > most {
			t.Errorf("the search has read %d rows of %s, want 1 to %d", read, table, most)
		}
	}
}
