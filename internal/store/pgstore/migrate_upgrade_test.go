package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A store of version 1 with data is migrated by concurrent calls or by a script. Both give the schema of a new
// installation.
func TestUpgradeFromTheFirstVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := postgres.MigrateConfig{Schema: "Day-Book", RangeSize: 500}
	expanded := func(sql string) string { return strings.ReplaceAll(sql, "{schema}", `"Day-Book"`) }
	want := describeSchema(t, pgtest.New(t, pgtest.WithMigrate(cfg)), cfg.Schema)
	for name, upgrade := range map[string]func(t *testing.T, pool *pgxpool.Pool){
		"eight at once": func(t *testing.T, pool *pgxpool.Pool) {
			for _, err := range concurrently(8, func(int) error {
				return postgres.Migrate(context.Background(), pool, cfg)
			}) {
				if err != nil {
					t.Error(err)
				}
			}
		},
		"script": func(t *testing.T, pool *pgxpool.Pool) {
			from := cfg
			from.From = 1
			script, err := postgres.MigrationScript(from)
			if err != nil {
				t.Fatal(err)
			}
			tx := beginTx(t, pool)
			mustExec(t, tx, script, pgx.QueryExecModeSimpleProtocol)
			mustCommit(t, tx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t)
			if err := pgstore.MigrateTo(t.Context(), pool, cfg, 1); err != nil {
				t.Fatal(err)
			}
			// Insert data of version 1: events, a consumer and an outbox row.
			for i := range 20 {
				mustExec(t, pool, expanded(`WITH s AS (INSERT INTO {schema}.streams (stream_id, version, partition) VALUES ($1, 1, {schema}.partition_of($1, 64)) RETURNING partition)
				  INSERT INTO {schema}.events (version, id, partition, stream_id, type, data) SELECT 1, gen_random_uuid(), s.partition, $1, 't', 'x' FROM s`), fmt.Sprint("order-", i))
			}
			mustExec(t, pool, expanded(`INSERT INTO {schema}.outbox (first_position, last_position, partition, topic, key, id, type, content_type, data) VALUES (21, 21, 3, 't', 'k', gen_random_uuid(), 'c', 'text/plain', 'x')`))
			mustExec(t, pool, `SELECT setval('"Day-Book".log_position', 21)`)
			mustExec(t, pool, expanded(`INSERT INTO {schema}.consumers (consumer, version, kind) VALUES ('view', 1, 'projection')`))
			mustExec(t, pool, expanded(`INSERT INTO {schema}.segments (consumer, version, segment, first_partition, last_partition, epoch, floor) VALUES ('view', 1, 0, 0, 63, 1, 5)`))
			upgrade(t, pool)
			if diff := cmp.Diff(want, describeSchema(t, pool, cfg.Schema)); diff != "" {
				t.Errorf("the schema differs from a new installation:\n%s", diff)
			}
			store := openStore(t, pool, pgstore.Config{Schema: cfg.Schema, Routes: routes()})
			mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.Exactly(1), newEvent("2")))
			if n := len(logEvents(t, store, eventstore.Position{})); n != 21 {
				t.Errorf("got %d events, want 21", n)
			}
			if got := formatMessages(readOutbox(t, store.Outbox(), wholeOutbox)); !cmp.Equal(got, []string{`21 t k c "x"`, `22 all order-1/2 test.happened "2"`}) {
				t.Errorf("got messages %q, want the old row and the new event", got)
			}
			mustExec(t, pool, expanded(`SELECT {schema}.commit_batch('view', 1, 0, 1, 0, 5, 9, '{""}', '{3}', '{0}', '{12}', false)`))
			if source := queryValue[string](t, pool, expanded(`SELECT source FROM {schema}.consumers`)); source != "" {
				t.Errorf("got source %q, want none", source)
			}
			// The constraint applies to existing rows and to table partitions added later.
			mustExec(t, pool, expanded(`SELECT {schema}.ensure_ranges(20)`))
			if n := queryValue[int](t, pool, `SELECT count(*) FROM pg_constraint WHERE conname = 'outbox_block' AND convalidated`); n != 1+queryValue[int](t, pool, expanded(`SELECT count(*) FROM {schema}.ranges`)) {
				t.Errorf("%d tables have the constraint, want the outbox and all its partitions", n)
			}
		})
	}
	for _, from := range []int{-1, pgstore.Latest() + 1} {
		if _, err := postgres.MigrationScript(postgres.MigrateConfig{From: from}); err == nil || !strings.Contains(err.Error(), "From") {
			t.Errorf("From %d: got %v, want an error that names From", from, err)
		}
	}
}

func TestScriptRefusesAnotherVersion(t *testing.T) {
	t.Parallel()
	pool := storeAtVersion(t, 8)
	for _, from := range []int{0, 7, 33} {
		script, err := postgres.MigrationScript(postgres.MigrateConfig{From: from})
		if err != nil {
			t.Fatal(err)
		}
		_, err = pool.Exec(t.Context(), script, pgx.QueryExecModeSimpleProtocol)
		if want := fmt.Sprintf("upgrades schema version %d, but the store is at version 8", from); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// A store of version 2 with snapshots is migrated, and keeps them.
func TestUpgradeFromVersionTwo(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := postgres.MigrateConfig{Schema: "Day-Book"}
	expanded := func(sql string) string { return strings.ReplaceAll(sql, "{schema}", `"Day-Book"`) }
	pool := pgtest.Empty(t)
	if err := pgstore.MigrateTo(t.Context(), pool, cfg, 2); err != nil {
		t.Fatal(err)
	}
	// The statements of a version 2 program.
	const (
		save = `INSERT INTO {schema}.snapshots AS s (stream_id, fingerprint, version, position, content_type, data, taken_at)
			VALUES ($1, 'f', $2, $2, 'text/plain', $3, now())
			ON CONFLICT (stream_id, fingerprint) DO UPDATE SET version = excluded.version, position = excluded.position,
			content_type = excluded.content_type, data = excluded.data, taken_at = excluded.taken_at WHERE s.version < excluded.version`
		append = `WITH s AS (INSERT INTO {schema}.streams AS s (stream_id, version, partition) VALUES ($1, 1, {schema}.partition_of($1, 64))
				ON CONFLICT (stream_id) DO UPDATE SET version = s.version + 1 RETURNING version, partition)
			INSERT INTO {schema}.events (version, id, partition, stream_id, type, data) SELECT s.version, gen_random_uuid(), s.partition, $1, 't', 'x' FROM s`
	)
	old, id := "order-1", eventstore.NewStreamID("order", "1")
	mustExec(t, pool, expanded(append), old)
	mustExec(t, pool, expanded(append), old)
	mustExec(t, pool, expanded(save), old, 2, []byte("two"))
	if err := pgstore.Serves(t.Context(), pool, cfg.Schema, 2); err != nil {
		t.Fatal(err)
	}
	if err := postgres.Migrate(t.Context(), pool, cfg); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(describeSchema(t, pgtest.New(t, pgtest.WithMigrate(cfg)), cfg.Schema), describeSchema(t, pool, cfg.Schema)); diff != "" {
		t.Errorf("the schema differs from a new installation:\n%s", diff)
	}
	if n := queryValue[int](t, pool, expanded(`SELECT length(secret) FROM {schema}.store`)); n != 32 {
		t.Errorf("the secret has %d bytes, want 32", n)
	}
	// The new program finds the snapshot, and keys work.
	store := openStore(t, pool, pgstore.Config{Schema: cfg.Schema})
	snap, events, err := store.Snapshots().Load(t.Context(), id, "f", 0)
	if err != nil || snap.Version != 2 || string(snap.Data) != "two" {
		t.Errorf("got snapshot %+v, %v, want version 2", snap, err)
	}
	for _, err := range events {
		if err != nil {
			t.Error(err)
		}
	}
	c := newKey()
	mustAppendOnce(t, store, c, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(2), newEvent("3")))
	if _, err := pgstore.SetEpoch(t.Context(), pool, cfg.Schema, pgstore.EpochKeep); err != nil {
		t.Error(err)
	}
	if n := len(streamEvents(t, store, id)); n != 3 {
		t.Errorf("got %d events, want 3", n)
	}
	if got := mustAppendOnce(t, store, withNewCallID(c), eventstore.Outcome{}); !got.Repeated || eventstoretest.Versions(got)[id] != 3 {
		t.Errorf("got %+v, want a duplicate at version 3", got)
	}
}

const undefinedFunction = "42883"

// commitBatchV3SQL is the statement that a worker of schema version 3 sends at the end of each batch.
const commitBatchV3SQL = `SELECT {schema}.commit_batch($1, 1, 0, $2, 0, $3, $4, '{}', '{}', '{}', '{}')`

// A store of version 3 is migrated while a projection and a relay are frozen. The new relay resumes at the old
// checkpoint, with more segments. Workers of the old release can no longer commit.
func TestUpgradeFromVersionThree(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range []struct {
		partitions int
		segments   string
	}{
		{64, "0-15 16-31 32-47 48-63"}, {6, "0-0 1-2 3-3 4-5"}, {2, "0-0 1-1"}, {1, "0-0"},
	} {
		t.Run(fmt.Sprint(c.partitions, " partitions"), func(t *testing.T) {
			t.Parallel()
			cfg := postgres.MigrateConfig{Schema: "Day-Book", Partitions: c.partitions}
			x := func(sql string) string { return pgstore.Expand(sql, cfg.Schema) }
			pool := pgtest.Empty(t)
			if err := pgstore.MigrateTo(t.Context(), pool, cfg, 3); err != nil {
				t.Fatal(err)
			}
			for i := range 30 {
				mustExec(t, pool, x(`WITH s AS (INSERT INTO {schema}.streams (stream_id, version, partition) VALUES ($1, 1, {schema}.partition_of($1, $2)) RETURNING partition),
				  e AS (INSERT INTO {schema}.events (version, id, partition, stream_id, type, data) SELECT 1, gen_random_uuid(), s.partition, $1, 't', 'x' FROM s RETURNING position, partition)
				  INSERT INTO {schema}.outbox (first_position, last_position, from_version, to_version, partition, topic, key, stream_id)
				  SELECT e.position, e.position, 1, 1, e.partition, 'all', $1, $1 FROM e`), fmt.Sprint("order-", i), c.partitions)
			}
			for _, name := range []string{"outbox-relay", "view"} {
				mustExec(t, pool, x(`INSERT INTO {schema}.consumers (consumer, version, kind, fingerprint) VALUES ($1, 1, 'relay', 'f')`), name)
				mustExec(t, pool, x(`INSERT INTO {schema}.segments (consumer, version, segment, first_partition, last_partition, owner, epoch, floor, expires_at)
					VALUES ($1, 1, 0, 0, $2, 'old', 7, 12, clock_timestamp() + interval '1 hour')`), name, c.partitions-1)
			}
			mustExec(t, pool, x(`INSERT INTO {schema}.outbox_tails (consumer, version, topic, partition, position) VALUES ('outbox-relay', 1, 'all', 0, 11), ('outbox-relay', 1, 'some', $1, 12)`), c.partitions-1)
			mustExec(t, pool, x(`INSERT INTO {schema}.subscribers (topic, group_name, consumer, version) VALUES ('all', 'g', 'view', 1)`))

			// The old relay and worker have already prepared their commit statement.
			warm := namedPool(t, pool, "old")
			for _, name := range []string{"outbox-relay", "view"} {
				mustExec(t, warm, x(commitBatchV3SQL), name, 7, 12, 13)
			}
			migrated := make(chan error, 1)
			go func() { migrated <- postgres.Migrate(context.Background(), pool, cfg) }()
			if err := <-migrated; err != nil {
				t.Fatal(err)
			}
			for _, name := range []string{"outbox-relay", "view"} {
				_, err := warm.Exec(t.Context(), x(commitBatchV3SQL), name, 7, 13, 14)
				if !pgsql.Is(err, undefinedFunction) {
					t.Errorf("%s of the old release: got %v, want an undefined function", name, err)
				}
			}
			for _, version := range []int{1, 2, 3} {
				var schemaErr *postgres.SchemaError
				if err := pgstore.Serves(t.Context(), pool, cfg.Schema, version); !errors.As(err, &schemaErr) || schemaErr.Have != pgstore.Latest() ||
					!strings.Contains(err.Error(), "newer than the") || !strings.Contains(err.Error(), "deploy a newer release") {
					t.Errorf("program of version %d: got %v, want a SchemaError", version, err)
				}
			}
			if diff := cmp.Diff(describeSchema(t, pgtest.New(t, pgtest.WithMigrate(cfg)), cfg.Schema), describeSchema(t, pool, cfg.Schema)); diff != "" {
				t.Errorf("the schema differs from a new installation:\n%s", diff)
			}

			got := queryValue[string](t, pool, x(`SELECT string_agg(first_partition || '-' || last_partition, ' ' ORDER BY segment) FROM {schema}.segments WHERE consumer = 'outbox-relay' AND version = 2`))
			if got != c.segments {
				t.Errorf("segments %s, want %s", got, c.segments)
			}
			for what, sql := range map[string]string{
				"moved or owned relay segments": `SELECT count(*) FROM {schema}.segments WHERE consumer = 'outbox-relay' AND (version <> 2 OR floor <> 13 OR owner <> '' OR epoch <> 0 OR expires_at > clock_timestamp())`,
				"the old relay":                 `SELECT count(*) FROM {schema}.consumers WHERE consumer = 'outbox-relay' AND version = 1`,
				"the old relay's tails":         `SELECT count(*) FROM {schema}.outbox_tails WHERE version = 1`,
				"changed projection segments":   `SELECT 1 - count(*) FROM {schema}.segments WHERE consumer = 'view' AND version = 1 AND segment = 0 AND floor = 13 AND epoch = 7 AND owner = 'old'`,
				"lost subscribers":              `SELECT 1 - count(*) FROM {schema}.subscribers WHERE consumer = 'view' AND state = 'following'`,
				"blocked keys":                  `SELECT count(*) FROM {schema}.parked`,
			} {
				if n := queryValue[int](t, pool, x(sql)); n != 0 {
					t.Errorf("%s: %d, want 0", what, n)
				}
			}
			if got := queryValue[string](t, pool, x(`SELECT string_agg(topic || ' ' || partition || ' ' || position, ', ' ORDER BY topic) FROM {schema}.outbox_tails WHERE version = 2`)); got != fmt.Sprintf("all 0 11, some %d 12", c.partitions-1) {
				t.Errorf("got tails %s, want those of the old relay", got)
			}

			// The projection resumes at its checkpoint, and Clean stops at the relay's slowest segment.
			mustExec(t, pool, x(`SELECT {schema}.commit_batch('view', 1, 0, 7, 0, 13, 20, '{}', '{}', '{}', '{}', true)`))
			mustExec(t, pool, x(`UPDATE {schema}.segments SET floor = 20 WHERE consumer = 'outbox-relay' AND segment > 0`))
			store := openStore(t, pool, pgstore.Config{Schema: cfg.Schema})
			want := int64(13)
			if c.partitions == 1 {
				mustExec(t, pool, x(`UPDATE {schema}.segments SET floor = 20 WHERE consumer = 'outbox-relay'`))
				want = 20
			}
			if report := mustClean(t, store); report.Cleaned.Ordinal() != want || report.Rows != want {
				t.Errorf("got %+v, want %d cleaned", report, want)
			}
			if n := len(logEvents(t, store, eventstore.Position{})); n != 30 {
				t.Errorf("got %d events, want 30", n)
			}
			if rev := queryValue[int64](t, pool, x(`SELECT parked_rev FROM {schema}.segments WHERE consumer = 'view'`)); rev != 1 {
				t.Errorf("got parked revision %d, want 1", rev)
			}
		})
	}
}

// The migration does not create a relay in a store that had none.
func TestUpgradeFromVersionThreeWithoutARelay(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	if err := pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, 3); err != nil {
		t.Fatal(err)
	}
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); err != nil {
		t.Fatal(err)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.consumers`); n != 0 {
		t.Errorf("got %d consumers, want 0", n)
	}
}

// The migration waits for a batch that the old relay is committing, and adopts its checkpoint. A batch that commits
// after the migration is rolled back entirely.
func TestUpgradeWaitsForOldRelayBatch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	if err := pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, 3); err != nil {
		t.Fatal(err)
	}
	mustExec(t, pool, `CREATE TABLE effects (at bigint)`)
	subscribe(t, pool, "outbox-relay", "", 5)
	commit := pgstore.Expand(commitBatchV3SQL, "daybook")
	first, second := beginTx(t, namedPool(t, pool, "first")), beginTx(t, namedPool(t, pool, "second"))
	mustExec(t, first, `INSERT INTO effects VALUES (8)`)
	mustExec(t, first, commit, "outbox-relay", 0, 5, 8)
	mustExec(t, second, `INSERT INTO effects VALUES (9)`)
	done := make(chan error, 1)
	go func() { done <- postgres.Migrate(context.Background(), pool, postgres.MigrateConfig{}) }()
	awaitBlocked(t, pool, 1)
	mustCommit(t, first)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if floors := queryValue[string](t, pool, `SELECT string_agg(floor::text, ' ') FROM daybook.segments`); floors != "8 8 8 8" {
		t.Errorf("got relay checkpoints %s, want 8 for each of 4 segments", floors)
	}
	if _, err := second.Exec(t.Context(), commit, "outbox-relay", 0, 8, 9); !pgsql.Is(err, undefinedFunction) {
		t.Errorf("got %v, want an undefined function", err)
	}
	if err := second.Commit(t.Context()); !errors.Is(err, pgx.ErrTxCommitRollback) {
		t.Errorf("got %v, want ErrTxCommitRollback", err)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM effects`); n != 1 {
		t.Errorf("%d effects, want that of the first batch", n)
	}
}

func TestMigrationDoesNotDeadlockWithErasure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tables := range [][2]string{{"erasures", "projection_versions"}, {"projection_versions", "erasures"}} {
		t.Run(tables[0], func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t)
			livetest.Check(t, pgstore.MigrateTo(t.Context(), pool, postgres.MigrateConfig{}, 17))
			scan := beginTx(t, pool)
			mustExec(t, scan, "TABLE daybook."+tables[0])
			var migration errgroup.Group
			migration.Go(func() error { return postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}) })
			awaitWaitingMigration(t, pool)
			mustExec(t, scan, "TABLE daybook."+tables[1])
			mustCommit(t, scan)
			livetest.Check(t, migration.Wait())
		})
	}
}
