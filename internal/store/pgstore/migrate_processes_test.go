package pgstore_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// These statements show process 42 on the host web-1 as alive for an hour.
const (
	oldReportSQL = `
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew)
VALUES ('web-1/42/0123456789abcd', 'web-1', 42, '', '', '{}', now(), now(), now() + interval '1 hour', '[{"kind": "append"}]', '0');`
	oldLeaseSQL = `
INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('view', 1, 'projection');
INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition, owner, expires_at)
VALUES ('view', 1, 0, 0, 63, 'web-1/42/fedcba98765432#1', now() + interval '1 hour');`
)

func wantRefusal(t *testing.T, err error, process string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), process) || !strings.Contains(err.Error(), "stop them and migrate again") {
		t.Errorf("got %v, want a refusal that names %q", err, process)
	}
}

func TestWhichProcessesHoldUpAMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := storeAtVersion(t, 70)
	livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{Schema: "other"}, 70))
	script, err := postgres.MigrationScript(postgres.MigrateConfig{From: 70})
	livetest.Check(t, err)
	const change = "UPDATE daybook.processes SET "
	for _, c := range []struct {
		name, setup string
		refused     bool
	}{
		{"a process without workers", oldReportSQL, true},
		{"a lease without a report", oldLeaseSQL, true},
		{"a stopped process", oldReportSQL + change + "stopped = true", false},
		{"a killed process with a long lease", oldReportSQL + oldLeaseSQL + change + "expires_at = now()", false},
		{"a report from before the clock was set back", oldReportSQL + change + "seen_at = now() + interval '10 minutes'", false},
		{"a lease that has ended", oldLeaseSQL + "UPDATE daybook.segments SET expires_at = now()", false},
		{"an operator's reservation", oldLeaseSQL + "UPDATE daybook.segments SET owner = 'operator'", false},
		{"a process of this release", oldReportSQL + change + fmt.Sprintf(`workers = '[{"schema_version": %d}]'`, pgstore.Latest()), false},
		{"a process of another store", strings.ReplaceAll(oldReportSQL+oldLeaseSQL, "daybook.", "other."), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			tx := beginTx(t, pool)
			mustExec(t, tx, c.setup)
			_, err := tx.Exec(t.Context(), script, pgx.QueryExecModeSimpleProtocol)
			if c.refused {
				wantRefusal(t, err, "process 42 on host web-1")
			} else if err != nil {
				t.Error(err)
			}
			livetest.Check(t, tx.Rollback(t.Context()))
		})
	}
}

// The earlier migrations could run beside the process, but would leave a store that neither release was tested with.
func TestRefusedMigrationAppliesNoEarlierOne(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for version, process := range map[int]string{8: oldLeaseSQL, 64: oldReportSQL} {
		pool := storeAtVersion(t, version)
		mustExec(t, pool, process)
		before := describeSchema(t, pool, "daybook")
		wantRefusal(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}), "process 42 on host web-1")
		if diff := cmp.Diff(before, describeSchema(t, pool, "daybook")); diff != "" {
			t.Errorf("the refused migration from version %d has changed the schema:\n%s", version, diff)
		}
	}
}

func TestLaterMigrationsGetTheCheckFromTheirText(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	runStore(t, store)
	livetest.Until(t, pool, "the process has a report", "SELECT EXISTS (SELECT FROM daybook.processes)")
	process := queryValue[string](t, pool, "SELECT format('process %s on host %s', pid, host) FROM daybook.processes")
	if got := queryValue[int](t, pool, "SELECT (workers #>> '{0,schema_version}')::int FROM daybook.processes"); got != pgstore.Latest() {
		t.Errorf("the report has schema version %d, want %d", got, pgstore.Latest())
	}
	const serves = "-- Serves programs from version %d on.\n"
	wantRefusal(t, pgstore.MigrateWith(t.Context(), pool, fmt.Sprintf(serves, pgstore.Latest()+1)), process)
	livetest.Check(t, pgstore.MigrateWith(t.Context(), pool, fmt.Sprintf(serves, pgstore.Latest())))
}

// The update of placements is how release 0.3 began a move.
func TestMigrationRemovesWhatServedOldProcesses(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := storeAtVersion(t, 70)
	mustExec(t, pool, `
SELECT daybook.enable_tenants();
CREATE TABLE balances (cents int);
CREATE TRIGGER guard_inline BEFORE INSERT ON balances EXECUTE FUNCTION daybook.guard_inline('balances', 1);
INSERT INTO daybook.shard_members (name, id) VALUES ('a', gen_random_uuid()), ('b', gen_random_uuid());
INSERT INTO daybook.placements (tenant, shard) VALUES ('acme', 'a'), ('idle', 'a');
UPDATE daybook.placements SET target = 'b', mover = 1 WHERE tenant = 'acme'`)
	livetest.Check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	fresh := pgtest.New(t)
	mustExec(t, fresh, "SELECT daybook.enable_tenants()")
	if diff := cmp.Diff(describeSchema(t, fresh, "daybook"), describeSchema(t, pool, "daybook")); diff != "" {
		t.Errorf("the schema differs from a new installation:\n%s", diff)
	}
	wantTrue(t, pool, "the view has lost its trigger", "SELECT NOT EXISTS (SELECT FROM pg_trigger WHERE tgname = 'guard_inline')")
	wantTrue(t, pool, "the move has begun, and any worker can take it", `
SELECT (source, destination, target, worker, phase) = ('a', 'b', 'b', '', 'checking') AND lease_until <= clock_timestamp()
  FROM daybook.placements WHERE tenant = 'acme'`)
	wantTrue(t, pool, "the other tenant has no move", "SELECT phase = '' AND lease_until IS NULL FROM daybook.placements WHERE tenant = 'idle'")
}

func wantTrue(t *testing.T, pool *pgxpool.Pool, what, sql string) {
	t.Helper()
	if !queryValue[bool](t, pool, sql) {
		t.Errorf("it is not true that %s", what)
	}
}
