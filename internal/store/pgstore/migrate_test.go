package pgstore_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const migrateVariable = "DAYBOOK_TEST_MIGRATE_URL"

// Eight processes migrate concurrently, first an empty database and then an up-to-date one.
func TestMigrateFromEightProcesses(t *testing.T) {
	testscale.Long(t)
	if url := os.Getenv(migrateVariable); url != "" {
		pool, err := pgxpool.New(t.Context(), url)
		if err != nil {
			t.Fatal(err)
		}
		defer pool.Close()
		if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Parallel()
	pool := pgtest.Empty(t)
	migrate := func() {
		t.Helper()
		for _, err := range concurrently(8, func(int) error {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestMigrateFromEightProcesses$")
			cmd.Env = append(os.Environ(), migrateVariable+"="+pgtest.URL(pool))
			out, err := cmd.CombinedOutput()
			if err != nil {
				return errors.New(err.Error() + "\n" + string(out))
			}
			return nil
		}) {
			if err != nil {
				t.Error(err)
			}
		}
		if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.migrations`); n != pgstore.Latest() {
			t.Errorf("got %d applied migrations, want %d", n, pgstore.Latest())
		}
	}
	migrate()
	store := openStore(t, pool, pgstore.Config{})
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))

	// With nothing to apply, Migrate touches none of these tables. The locks would block even a read.
	busy := beginTx(t, pool)
	mustExec(t, busy, `LOCK TABLE daybook.events, daybook.outbox, daybook.streams, daybook.segments, daybook.checkpoints, daybook.store, daybook.ranges IN ACCESS EXCLUSIVE MODE`)
	within(t, 2*testTimeout, "migrating an up-to-date schema", migrate)
	if err := busy.Rollback(t.Context()); err != nil {
		t.Error(err)
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("2")))
}

// describeSchema returns one line for each object in a schema.
func describeSchema(t testing.TB, pool *pgxpool.Pool, schema string) []string {
	t.Helper()
	list := livetest.QueryColumn[string](t, pool, `
SELECT x FROM (
  SELECT format('relation %s %s %s', relname, relkind, reloptions) FROM pg_class WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)
  UNION ALL SELECT format('column %s.%s %s %s %s', c.relname, a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, pg_get_expr(d.adbin, d.adrelid))
    FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
   WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1) AND a.attnum > 0 AND NOT a.attisdropped
  UNION ALL SELECT format('constraint %s %s', conname, pg_get_constraintdef(oid)) FROM pg_constraint WHERE connamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)
  UNION ALL SELECT format('function %s %s %s', proname, pg_get_function_identity_arguments(oid), prosrc) FROM pg_proc WHERE pronamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)
  UNION ALL SELECT format('trigger %s', pg_get_triggerdef(t.oid)) FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1) AND NOT tgisinternal
) AS all_objects(x) ORDER BY x`, schema)
	return list
}

// MigrationScript, run in one transaction, creates the same schema as Migrate.
func TestMigrationScriptMatchesMigrate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := postgres.MigrateConfig{Schema: "Day-Book", Partitions: 16, RangeSize: 500}
	migrated := pgtest.New(t, pgtest.WithMigrate(cfg))
	scripted := pgtest.Empty(t)
	script, err := postgres.MigrationScript(cfg)
	if err != nil {
		t.Fatal(err)
	}
	tx := beginTx(t, scripted)
	mustExec(t, tx, script, pgx.QueryExecModeSimpleProtocol)
	mustCommit(t, tx)
	want := describeSchema(t, migrated, cfg.Schema)
	if diff := cmp.Diff(want, describeSchema(t, scripted, cfg.Schema)); diff != "" || len(want) < 100 {
		t.Errorf("Migrate created %d objects, want at least 100; diff with the script:\n%s", len(want), diff)
	}
	if err := postgres.Migrate(t.Context(), scripted, cfg); err != nil {
		t.Errorf("Migrate after the script: %v", err)
	}
	store := openStore(t, scripted, pgstore.Config{Schema: cfg.Schema})
	if store.Partitions() != 16 {
		t.Errorf("got %d partitions, want 16", store.Partitions())
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
	again := cfg
	again.Partitions, again.RangeSize = 8, 1000 // ignored
	if err := postgres.Migrate(t.Context(), migrated, again); err != nil {
		t.Error(err)
	}
	if got := openStore(t, migrated, pgstore.Config{Schema: cfg.Schema}).Partitions(); got != 16 {
		t.Errorf("got %d partitions after the second Migrate, want 16", got)
	}
}

// Two stores share a database under any search_path, and create nothing outside their schemas.
func TestTwoStoresInOneDatabase(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, path := range map[string]string{"default": `"$user", public`, "empty": ``, "first": `a, "B-x y"`, "second": `"B-x y", a, public`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
				c.ConnConfig.RuntimeParams["search_path"] = path
			}))
			stores := map[string]*pgstore.Store{}
			for _, schema := range []string{"a", "B-x y"} {
				if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{Schema: schema, RangeSize: 100}); err != nil {
					t.Fatal(err)
				}
				stores[schema] = openStore(t, pool, pgstore.Config{Schema: schema})
			}
			a, b := stores["a"], stores["B-x y"]
			id := newStream("same")
			mustAppend(t, a, eventstore.To(id, eventstore.NoStream, newEvent("a1"), newEvent("a2")))
			// An open append to one store does not hold back the other's safe head. A transaction that appends to both
			// holds back both.
			tx := beginTx(t, pool)
			mustAppend(t, livetest.InTx(a, tx), eventstore.To(id, eventstore.Exactly(2), newEvent("a3")))
			mustAppend(t, b, eventstore.To(id, eventstore.NoStream, newEvent("b1")))
			if got := dataOf(logEvents(t, b, eventstore.Position{})); !cmp.Equal(got, []string{"b1"}) {
				t.Errorf("got %q in b while an append to a is open, want b1", got)
			}
			mustAppend(t, livetest.InTx(b, tx), eventstore.To(id, eventstore.Exactly(1), newEvent("b2")))
			mustAppend(t, b, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("behind")))
			if got := len(logEvents(t, b, eventstore.Position{})); got != 1 {
				t.Errorf("got %d events in b while the transaction appends to both, want 1", got)
			}
			mustCommit(t, tx)
			if got := dataOf(logEvents(t, a, eventstore.Position{})); !cmp.Equal(got, []string{"a1", "a2", "a3"}) {
				t.Errorf("got %q in a, want a1, a2, a3", got)
			}
			if got := dataOf(logEvents(t, b, eventstore.Position{})); !cmp.Equal(got, []string{"b1", "b2", "behind"}) {
				t.Errorf("got %q in b, want b1, b2, behind", got)
			}
			mustAppend(t, b, eventstore.To(newStream("large"), eventstore.NoStream, manyEvents(400)...)) // needs new table partitions
			for _, s := range stores {
				if h := s.Health(t.Context()); !h.Ready {
					t.Errorf("got health %+v, want ready", h)
				}
			}
			if a.Epoch() == b.Epoch() {
				t.Error("both stores have the same epoch")
			}
			if n := queryValue[int](t, pool, `SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace`) +
				queryValue[int](t, pool, `SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace`); n != 0 {
				t.Errorf("got %d objects in public, want 0", n)
			}
		})
	}
}

func TestSchemaError(t *testing.T) {
	t.Parallel()
	quiet := pgstore.Config{Logger: slog.New(slog.DiscardHandler)}
	want := func(pool *pgxpool.Pool, have int, remedy string) {
		t.Helper()
		_, err := pgstore.New(t.Context(), pool, quiet)
		var schema *postgres.SchemaError
		if !errors.As(err, &schema) || schema.Have != have || schema.Want != pgstore.Latest() || schema.Schema != "daybook" || !strings.Contains(err.Error(), remedy) {
			t.Errorf("got %v, want a SchemaError with %d that says %q", err, have, remedy)
		}
	}
	empty := pgtest.Empty(t)
	want(empty, 0, "run `daybook migrate`")
	want(empty, 0, "check the URL")
	var none *postgres.SchemaError
	if _, err := pgstore.ReadEpoch(t.Context(), empty, ""); !errors.As(err, &none) || none.Have != 0 {
		t.Errorf("ReadEpoch without a store: got %v, want a SchemaError", err)
	}
	if _, err := pgstore.SetEpoch(t.Context(), empty, "", pgstore.EpochNew); !errors.As(err, &none) || none.Have != 0 {
		t.Errorf("SetEpoch without a store: got %v, want a SchemaError", err)
	}
	if n, err := pgstore.SchemaVersion(t.Context(), empty, ""); n != 0 || err != nil {
		t.Errorf("SchemaVersion without a store = %d, %v, want 0", n, err)
	}
	if n := queryValue[int](t, empty, `SELECT count(*) FROM pg_namespace WHERE nspname = 'daybook'`); n != 0 {
		t.Error("New created a schema")
	}
	pool := pgtest.New(t)
	if n, err := pgstore.SchemaVersion(t.Context(), pool, ""); n != pgstore.Latest() || err != nil {
		t.Errorf("version %d, %v, want %d", n, err, pgstore.Latest())
	}
	if serves := queryValue[string](t, pool, `SELECT string_agg(serves::text, ',' ORDER BY version) FROM daybook.migrations WHERE version <> 64 AND version <= 71`); serves != "1,1,1"+strings.Repeat(",4", 30)+strings.Repeat(",33", 22)+strings.Repeat(",55", 14)+",71" {
		t.Errorf("got oldest compatible versions %s, want 1 for the first three migrations, 4 up to migration 33, 33 up to migration 55, 55 up to migration 70, and then 71", serves)
	}
	// A newer schema records the oldest version that it serves, so old programs can restart during a rolling
	// deployment.
	next := pgstore.Latest() + 1
	mustExec(t, pool, `INSERT INTO daybook.migrations (version, name, serves) VALUES ($1, 'future', $2)`, next, pgstore.Latest())
	if store, err := pgstore.New(t.Context(), pool, quiet); err != nil {
		t.Errorf("a newer schema that serves this release: %v", err)
	} else {
		store.Close()
	}
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); err != nil {
		t.Errorf("Migrate of a newer schema that serves this release: %v", err)
	}
	mustExec(t, pool, `INSERT INTO daybook.migrations (version, name, serves) VALUES ($1, 'far future', $1)`, next+1)
	want(pool, next+1, "newer")
	var schema *postgres.SchemaError
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); !errors.As(err, &schema) {
		t.Errorf("Migrate of an incompatible newer schema: got %v, want a SchemaError", err)
	}
	mustExec(t, pool, `DELETE FROM daybook.migrations`)
	want(pool, 0, "daybook migrate")
}

func TestBadConfigurationIsRefused(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t)
	for _, schema := range []string{"a'b", `a"b`, `a\b`, "a\x00b", "{schema}", "a$b", "pg_mine", "50%", "a\nb", "a\xff", "information_schema", strings.Repeat("x", 64)} {
		if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{Schema: schema}); err == nil || !strings.Contains(err.Error(), "schema name") {
			t.Errorf("Migrate into %q: got %v, want an invalid schema name", schema, err)
		}
		if _, err := pgstore.New(t.Context(), pool, pgstore.Config{Schema: schema}); err == nil || !strings.Contains(err.Error(), "schema name") {
			t.Errorf("New on %q: got %v, want an invalid schema name", schema, err)
		}
	}
	for _, cfg := range []postgres.MigrateConfig{{Partitions: -1}, {Partitions: 5000}, {RangeSize: 99}, {RangeSize: -1}} {
		if err := postgres.Migrate(t.Context(), pool, cfg); err == nil {
			t.Errorf("accepted %+v", cfg)
		}
	}
	_, err := pgstore.New(t.Context(), pool, pgstore.Config{MaxConns: -1, Schema: "a'b"})
	for _, part := range []string{"MaxConns", "Schema"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("%v does not name %s", err, part)
		}
	}
}

// A later migration adds and widens columns while connections have prepared statements.
func TestRunningStoreSurvivesAMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Inline: livetest.InlineFunc(func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil })})
	plain := openStore(t, pool, pgstore.Config{MaxConns: 3})
	id := newStream("s")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("0")))
	n := eventstore.Version(1)
	operations := []func(s *pgstore.Store) error{
		func(s *pgstore.Store) error {
			_, err := s.Append(t.Context(), eventstore.To(id, eventstore.Exactly(n), newEvent("x")))
			n++
			return err
		},
		func(s *pgstore.Store) error {
			_, err := s.Append(t.Context(), eventstore.To(newStream("new"), eventstore.NoStream, newEvent("x")), eventstore.Check(id, eventstore.Exactly(n)))
			return err
		},
		func(s *pgstore.Store) error {
			if got := len(streamEvents(t, s, id)); got != int(n) {
				t.Errorf("%d events, want %d", got, n)
			}
			return nil
		},
		func(s *pgstore.Store) error {
			logEvents(t, s, eventstore.Position{})
			return nil
		},
		func(s *pgstore.Store) error {
			_, list, err := s.Snapshots().Load(t.Context(), id, "f", 0)
			if err == nil {
				for range list {
				}
			}
			return err
		},
		func(s *pgstore.Store) error {
			if h := s.Health(t.Context()); !h.Ready {
				t.Errorf("got health %+v, want ready", h)
			}
			return nil
		},
	}
	use := func(what string, first int) { // first varies, so that a different operation runs first after each change.
		t.Helper()
		for i := range 2 * len(operations) {
			for _, s := range []*pgstore.Store{store, plain} {
				if err := operations[(first+i)%len(operations)](s); err != nil {
					t.Fatalf("%s: operation %d: %v", what, (first+i)%len(operations), err)
				}
			}
		}
	}
	use("before", 0)
	for i, sql := range []string{
		`ALTER TABLE daybook.events ADD COLUMN extra text NOT NULL DEFAULT ''`,
		`ALTER TABLE daybook.streams ADD COLUMN extra text NOT NULL DEFAULT ''`,
		`ALTER TABLE daybook.store ADD COLUMN extra text NOT NULL DEFAULT ''`,
		`ALTER TABLE daybook.stream_snapshots ADD COLUMN extra text NOT NULL DEFAULT ''`,
		`ALTER TABLE daybook.events ALTER COLUMN flags TYPE bigint`,
		`ALTER TABLE daybook.events ALTER COLUMN schema_version TYPE bigint`,
		`ALTER TABLE daybook.streams ALTER COLUMN partition TYPE bigint`,
		`ALTER TABLE daybook.events ALTER COLUMN partition TYPE bigint`,
	} {
		mustExec(t, pool, sql)
		use("after "+sql, i)
	}
}
