package pgstore_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

var rolePool = livetest.RuntimeRole

func TestRoleWithoutDDLRights(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const schema = "Day-Book"
	owner := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, RangeSize: 100}))
	pool := rolePool(t, owner, schema)
	store := openStore(t, pool, pgstore.Config{Schema: schema})
	id := newStream("s")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	mustAppend(t, store, eventstore.To(newStream("many"), eventstore.NoStream, manyEvents(500)...)) // needs new table partitions
	if err := store.EnsureRanges(t.Context()); err != nil {
		t.Errorf("EnsureRanges: %v", err)
	}
	if got := len(logEvents(t, store, eventstore.Position{})); got != 501 {
		t.Errorf("got %d events, want 501", got)
	}
	if h := store.Health(t.Context()); !h.Ready {
		t.Errorf("got health %+v, want ready", h)
	}
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{Schema: schema}); err != nil {
		t.Errorf("Migrate with nothing to do: %v", err)
	}
	for _, sql := range []string{
		`UPDATE "Day-Book".events SET data = ''`,
		`DELETE FROM "Day-Book".events`,
		`TRUNCATE "Day-Book".events`,
		`UPDATE "Day-Book".events_1 SET data = ''`,
		`DELETE FROM "Day-Book".events_1`,
		`INSERT INTO "Day-Book".events_1 SELECT * FROM "Day-Book".events_1`,
		`DELETE FROM "Day-Book".streams`,
		`UPDATE "Day-Book".store SET partitions = 1`,
		`DELETE FROM "Day-Book".outbox`,
		`UPDATE "Day-Book".ranges SET next_position = 5`,
		`INSERT INTO "Day-Book".migrations (version, name) VALUES (99, 'x')`,
		`CREATE TABLE "Day-Book".mine ()`,
		`CREATE SCHEMA mine`,
		`DROP TABLE "Day-Book".events`,
		`ALTER TABLE "Day-Book".events DISABLE TRIGGER ALL`,
		`CALL "Day-Book".add_range(1000000, 1000100)`,
		`SELECT setval('"Day-Book".log_position', 1)`,
		`ALTER SEQUENCE "Day-Book".log_position RESTART`,
	} {
		_, err := pool.Exec(t.Context(), sql)
		var pgErr *pgconn.PgError
		if !errors.As(err, &pgErr) || pgErr.Code != "42501" {
			t.Errorf("%s: got %v, want permission denied", sql, err)
		}
	}
}

func TestGrantsScriptRefusesBadNames(t *testing.T) {
	t.Parallel()
	for _, names := range [][2]string{{"", ""}, {"", "a\"b"}, {"a'b", "app"}} {
		if _, err := postgres.GrantsScript(names[0], names[1]); err == nil {
			t.Errorf("accepted %q", names)
		}
	}
	script, err := postgres.GrantsScript("", `O'Neill`)
	if err != nil || !strings.Contains(script, `"O'Neill"`) {
		t.Errorf("got error %v and script %s, want the quoted role name", err, script)
	}
}

// A role without DDL rights can do everything that workers, relays, inboxes and operators do with failed messages.
func TestRuntimeRoleManagesDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const schema = "Day-Book"
	owner := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema}))
	pool := rolePool(t, owner, schema)
	x := func(sql string) string { return pgstore.Expand(sql, schema) }
	store := openStore(t, pool, pgstore.Config{Schema: schema, Routes: []eventstore.Route{{Topic: "all"}}})
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.NoStream, manyEvents(5)...))
	mustExec(t, pool, x(`INSERT INTO {schema}.consumers (consumer, version, kind) VALUES ('view', 1, 'projection'), ('outbox-relay', 2, 'relay'), ('in', 1, 'inbox')`))
	mustExec(t, pool, x(`INSERT INTO {schema}.segments (consumer, version, segment, first_partition, last_partition, floor, epoch)
		VALUES ('view', 1, 0, 0, 63, 5, 1), ('outbox-relay', 2, 0, 0, 63, 5, 1), ('in', 1, 0, 0, 63, 5, 1)`))
	mustExec(t, pool, x(`INSERT INTO {schema}.members (consumer, version, owner, expires_at) VALUES ('outbox-relay', 2, 'a', clock_timestamp())`))
	mustExec(t, pool, x(`UPDATE {schema}.members SET expires_at = clock_timestamp()`))
	mustExec(t, pool, x(`DELETE FROM {schema}.members`))
	mustExec(t, pool, x(`INSERT INTO {schema}.inbox_versions (consumer, version, key, last) VALUES ('in', 1, 'k', 3)
		ON CONFLICT (consumer, version, key) DO UPDATE SET last = excluded.last`))
	mustExec(t, pool, x(`INSERT INTO {schema}.held (consumer, version, topic, sequence, position, partition) VALUES ('in', 1, 't', 'k', 3, 0)`))
	mustExec(t, pool, x(`DELETE FROM {schema}.held`))

	// Block three keys. Each dead letter is stored in a checkpoint transaction.
	for i, key := range []string{"order-1", "order-2", "order-3"} {
		tx := beginTx(t, pool)
		mustExec(t, tx, x(`INSERT INTO {schema}.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors,
			  first_failed_at, last_failed_at, handler, program, id, type, schema_version, flags, content_type, tenant, correlation_id, causation_id, actor, headers, data, recorded_at)
			VALUES (gen_random_uuid(), 'view', 1, $1::text, $2::int, $3, 'parked', 'permanent', 1, 1, 'f', '{no}', '{no}', now(), now(), 'h', 'p', gen_random_uuid(), 't', 1, 0, '', '', '', '', '', '', '', now())`),
			key, protocol.PartitionOf(key, 64), i+1)
		mustExec(t, tx, x(`INSERT INTO {schema}.parked (consumer, version, sequence, partition, state, first_position, last_position) VALUES ('view', 1, $1, $2, 'parked', $3, $3)`),
			key, protocol.PartitionOf(key, 64), i+1)
		mustExec(t, tx, x(`SELECT {schema}.commit_batch('view', 1, 0, 1, $1, 5, 5, '{}', '{}', '{}', '{}', true)`), i)
		mustCommit(t, tx)
	}
	if _, err := store.Log().ReadSequence(t.Context(), protocol.PartitionOf("order-1", 64), "order-1", eventstore.Position{}, eventstore.PositionAt(5), eventstore.Filter{}, 10); err != nil {
		t.Error(err)
	}

	letters, err := letteradmin.New(pool, deadletter.Config{Schema: schema})
	if err != nil {
		t.Fatal(err)
	}
	page, err := letters.List(t.Context(), deadletter.Filter{Consumer: "view"})
	if err != nil || len(page.Letters) != 3 {
		t.Fatalf("got %d dead letters, %v, want 3", len(page.Letters), err)
	}
	ann := deadletter.Options{Actor: "ann", Reason: "fixed"}
	first, second := page.Letters[0].ID, page.Letters[1].ID
	plan, err := letters.Redrive(t.Context(), deadletter.One(first), ann)
	if err != nil {
		t.Fatalf("redrive: %v", err)
	}
	for what, do := range map[string]func() error{
		"groups": func() error { _, err := letters.Groups(t.Context(), deadletter.Filter{}); return err },
		"show":   func() error { _, err := letters.Show(t.Context(), first); return err },
		"plans":  func() error { _, err := letters.Plans(t.Context(), "view", true); return err },
		"status": func() error { _, err := letteradmin.Status(t.Context(), letters); return err },
	} {
		if err := do(); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	mustExec(t, pool, x(`UPDATE {schema}.redrive_items SET state = 'running'`))
	mustExec(t, pool, x(`UPDATE {schema}.redrive_items SET state = 'waiting'`))
	if err := letters.Cancel(t.Context(), plan.ID, ann); err != nil {
		t.Errorf("cancel: %v", err)
	}
	if _, err := letters.Discard(t.Context(), deadletter.One(second), ann); err != nil {
		t.Errorf("discard: %v", err)
	}
	if err := letters.Undo(t.Context(), second, ann); err != nil {
		t.Errorf("undo: %v", err)
	}
	if _, err := letters.Discard(t.Context(), deadletter.One(second), ann); err != nil {
		t.Errorf("discard again: %v", err)
	}
	mustExec(t, owner, x(`UPDATE {schema}.letters SET closed_at = clock_timestamp() - interval '1 year' WHERE closed_at IS NOT NULL`))
	var n int64
	if err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) (err error) {
		n, _, err = parking.Prune(t.Context(), tx, schema, time.Hour, 10)
		return err
	}); err != nil || n != 1 {
		t.Errorf("prune: %d, %v", n, err)
	}
	if _, err := store.Outbox().Clean(t.Context(), time.Hour); err != nil {
		t.Error(err)
	}
	if _, err := store.Status(t.Context()); err != nil {
		t.Error(err)
	}
	// The role can change neither the audit trail nor the schema.
	if n := queryValue[int](t, pool, x(`SELECT count(*) FROM {schema}.letter_actions`)); n < 4 {
		t.Errorf("got %d recorded actions, want at least 4", n)
	}
	for _, sql := range []string{
		`UPDATE {schema}.letter_actions SET actor = 'bob'`, `DELETE FROM {schema}.letter_actions`, `TRUNCATE {schema}.letters`,
		`DROP TABLE {schema}.parked`, `CREATE INDEX ON {schema}.letters (type)`, `ALTER TABLE {schema}.held ADD COLUMN mine int`,
	} {
		_, err := pool.Exec(t.Context(), x(sql))
		var pgErr *pgconn.PgError
		if !errors.As(err, &pgErr) || pgErr.Code != "42501" {
			t.Errorf("%s: got %v, want permission denied", sql, err)
		}
	}
}

// The grants must cover every table, including those of later migrations.
func TestReadersNeedNoGrantsForDeletions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	script, err := postgres.MigrationScript(postgres.MigrateConfig{})
	livetest.Check(t, err)
	owner := pgtest.Empty(t)
	livetest.Exec(t, owner, script[:strings.Index(script, "\n-- 026_")]+"GRANT SELECT ON daybook.events TO PUBLIC")
	livetest.Check(t, postgres.Migrate(t.Context(), owner, postgres.MigrateConfig{}))
	livetest.Exec(t, owner, `SELECT daybook.start_deletion('s-1', 'ann', 'test', NULL); INSERT INTO daybook.deleted_events VALUES (7, gen_random_uuid(), 's-1', '{}')`)
	reader := rolePool(t, owner, "daybook")
	const tables = "daybook.erasures, daybook.deleted_events"
	livetest.Exec(t, owner, "REVOKE ALL ON "+tables+" FROM "+queryValue[string](t, reader, "SELECT quote_ident(current_user)"))
	if !queryValue[bool](t, reader, "SELECT daybook.is_deleted('s-1') AND daybook.position_deleted(7)") {
		t.Error("a role that read events before the migration does not see the deletion")
	}
	livetest.Exec(t, owner, "REVOKE ALL ON "+tables+" FROM PUBLIC") // like earlier grants that were applied after the migration
	if queryValue[bool](t, reader, "SELECT daybook.is_deleted('s-2') OR daybook.position_deleted(8) OR daybook.position_lost(8)") {
		t.Error("a role without the grants finds a deletion that does not exist")
	}
}

func TestEveryTableIsGranted(t *testing.T) {
	t.Parallel()
	owner := pgtest.New(t)
	pool := rolePool(t, owner, "daybook")
	role := queryValue[string](t, pool, `SELECT current_user::text`)
	var missing []string
	rows, err := owner.Query(t.Context(), `SELECT c.relname::text FROM pg_class c
		 WHERE c.relnamespace = 'daybook'::regnamespace AND c.relkind IN ('r', 'p') AND NOT c.relispartition
		   AND NOT has_table_privilege($1::text, c.oid, 'SELECT')`, role)
	if err != nil {
		t.Fatal(err)
	}
	for rows.Next() {
		var name string
		if err := rows.Scan(&name); err != nil {
			t.Fatal(err)
		}
		missing = append(missing, name)
	}
	if rows.Err() != nil || len(missing) > 0 {
		t.Errorf("%v cannot be read: %v", missing, rows.Err())
	}
	if n := queryValue[int](t, owner, `SELECT count(*) FROM pg_proc p WHERE p.pronamespace = 'daybook'::regnamespace AND p.prosecdef
		AND has_function_privilege('public', p.oid, 'execute') AND p.proname <> 'ensure_ranges'`); n != 0 {
		t.Errorf("PUBLIC can execute %d SECURITY DEFINER functions, want 0", n)
	}
}
