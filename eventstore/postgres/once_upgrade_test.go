package postgres_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A store of version 2 with snapshots is migrated, and the statements of version 2 still work.
func TestUpgradeFromVersionTwo(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := postgres.MigrateConfig{Schema: "Day-Book"}
	expanded := func(sql string) string { return strings.ReplaceAll(sql, "{schema}", `"Day-Book"`) }
	pool := postgrestest.Empty(t)
	if err := postgres.MigrateTo(t.Context(), pool, cfg, 2); err != nil {
		t.Fatal(err)
	}
	// The statements of a version 2 program.
	const (
		save = `INSERT INTO {schema}.snapshots AS s (stream_id, fingerprint, version, position, content_type, data, taken_at)
			VALUES ($1, 'f', $2, $2, 'text/plain', $3, now())
			ON CONFLICT (stream_id, fingerprint) DO UPDATE SET version = excluded.version, position = excluded.position,
			content_type = excluded.content_type, data = excluded.data, taken_at = excluded.taken_at WHERE s.version < excluded.version`
		load   = `SELECT version FROM {schema}.snapshots WHERE stream_id = $1 AND fingerprint = 'f'`
		remove = `DELETE FROM {schema}.snapshots WHERE stream_id = $1`
		append = `WITH s AS (INSERT INTO {schema}.streams AS s (stream_id, version, partition) VALUES ($1, 1, {schema}.partition_of($1, 64))
				ON CONFLICT (stream_id) DO UPDATE SET version = s.version + 1 RETURNING version, partition)
			INSERT INTO {schema}.events (version, id, partition, stream_id, type, data) SELECT s.version, gen_random_uuid(), s.partition, $1, 't', 'x' FROM s`
	)
	old, id := "order-1", eventstore.NewStreamID("order", "1")
	mustExec(t, pool, expanded(append), old)
	mustExec(t, pool, expanded(append), old)
	mustExec(t, pool, expanded(save), old, 2, []byte("two"))
	warm := namedPool(t, pool, "old") // Prepares its statements before the migration.
	queryValue[int](t, warm, expanded(load), old)
	if err := postgres.Serves(t.Context(), pool, cfg.Schema, 2); err != nil {
		t.Fatal(err)
	}
	if err := postgres.Migrate(t.Context(), pool, cfg); err != nil {
		t.Fatal(err)
	}
	for version := 4; version <= postgres.Latest(); version++ { // Workers before version 4 do not know about blocked keys.
		if err := postgres.Serves(t.Context(), pool, cfg.Schema, version); err != nil {
			t.Errorf("a program of version %d: %v", version, err)
		}
	}
	if diff := cmp.Diff(describeSchema(t, postgrestest.New(t, postgrestest.WithMigrate(cfg)), cfg.Schema), describeSchema(t, pool, cfg.Schema)); diff != "" {
		t.Errorf("the schema differs from a new installation:\n%s", diff)
	}
	if n := queryValue[int](t, pool, expanded(`SELECT length(secret) FROM {schema}.store`)); n != 32 {
		t.Errorf("the secret has %d bytes, want 32", n)
	}
	// The new program finds the snapshot, and keys work.
	store := openStore(t, pool, postgres.Config{Schema: cfg.Schema})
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
	// The old program's prepared statements still work.
	if v := queryValue[int](t, warm, expanded(load), old); v != 2 {
		t.Errorf("the old program loads version %d, want 2", v)
	}
	mustExec(t, warm, expanded(append), old)
	mustExec(t, warm, expanded(save), old, 4, []byte("four"))
	if v := queryValue[int](t, warm, expanded(load), old); v != 4 {
		t.Errorf("the old program loads version %d, want 4", v)
	}
	mustExec(t, warm, expanded(remove), old)
	if _, err := postgres.SetEpoch(t.Context(), pool, cfg.Schema, postgres.EpochKeep); err != nil {
		t.Error(err)
	}
	if n := len(streamEvents(t, store, id)); n != 4 {
		t.Errorf("got %d events, want 4", n)
	}
	if got := mustAppendOnce(t, store, withNewCallID(c), eventstore.Outcome{}); !got.Repeated || got.Versions()[id] != 3 {
		t.Errorf("got %+v, want a duplicate at version 3", got)
	}
}
