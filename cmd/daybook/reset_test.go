package main

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// catalogOf lists the objects of a database, other than those of PostgreSQL.
func catalogOf(t *testing.T, pool *pgxpool.Pool) []string {
	t.Helper()
	return livetest.QueryColumn[string](t, pool, `
SELECT pg_describe_object(tableoid, oid, 0) FROM (
  SELECT tableoid, oid FROM pg_class UNION ALL SELECT tableoid, oid FROM pg_proc UNION ALL SELECT tableoid, oid FROM pg_type
  UNION ALL SELECT tableoid, oid FROM pg_trigger UNION ALL SELECT tableoid, oid FROM pg_policy UNION ALL SELECT tableoid, oid FROM pg_default_acl
  UNION ALL SELECT tableoid, oid FROM pg_namespace WHERE nspname !~ '^pg_') o
 WHERE oid >= 16384 AND pg_describe_object(tableoid, oid, 0) !~ 'pg_toast' ORDER BY 1`)
}

// newFullApp returns a migrated App with every kind of projection.
func newFullApp(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config) *daybook.App {
	t.Helper()
	cfg.MaxConns = apptest.FewConns
	cfg.Logger = slog.New(slog.DiscardHandler)
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	view := func(name string, version int, inline bool) projection.Definition {
		v := apptest.StatusView(name)
		v.Version, v.CompatibleWith = version, version-1
		v.Inline = inline
		v.StoreSchema = cfg.Schema
		v.Indexes = [][]string{{"status"}}
		return v
	}
	app.Project(view("status", 1, false), view("status", 2, false), view("at_once", 1, true), projection.Projection{
		Name: "lines", Version: 1, Effects: projection.FromBeginning, Events: apptest.Events, StoreSchema: cfg.Schema, Tables: []string{"lines"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `
CREATE TABLE lines (n serial PRIMARY KEY, tenant text, id text, cents bigint CHECK (cents > 0), UNIQUE (tenant, id));
CREATE INDEX ON lines (cents);
CREATE TYPE size AS ENUM ('small');
CREATE TYPE pair AS (a size, b int);
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
ALTER TABLE lines ADD counted int GENERATED ALWAYS AS IDENTITY;
CREATE STATISTICS together ON id, cents FROM lines;
CREATE VIEW large AS SELECT * FROM lines WHERE cents > 100;
CREATE FUNCTION same() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER same BEFORE INSERT ON lines FOR EACH ROW EXECUTE FUNCTION same()`)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return nil })},
	}, window.New(window.Config[int]{
		Name: "hourly", Version: 1, Events: apptest.Events, StoreSchema: cfg.Schema, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[apptest.Placed]) (string, time.Time) { return "all", e.RecordedAt },
			func(n int, _ projection.Event[apptest.Placed]) (int, error) { return n + 1, nil })},
	}))
	app.EventTable("all_events", 1)
	app.Sagas(apptest.Checkout)
	livetest.Check(t, app.Migrate(t.Context()))
	return app
}

func TestResetDropsOnlyWhatDaybookMade(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		cfg daybook.Config
		own string
	}{
		"own schemas": {daybook.Config{Schema: "daybook"}, "CREATE TABLE orders (id int PRIMARY KEY)"},
		"prepared schemas": {
			daybook.Config{Schema: "Day-Book"},
			`CREATE SCHEMA "Day-Book"; COMMENT ON SCHEMA "Day-Book" IS 'ours'; CREATE SCHEMA readmodels; ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT ON TABLES TO PUBLIC`,
		},
		"shared schemas with tenants": {
			daybook.Config{Schema: "public", Tenants: true},
			"CREATE TABLE orders (id serial); CREATE FUNCTION one() RETURNS int RETURN 1; CREATE SCHEMA readmodels; CREATE TABLE readmodels.status_v9 (id int)",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool := pgtest.Empty(t)
			livetest.Exec(t, pool, c.own)
			before := catalogOf(t, pool)
			app := newFullApp(t, pool, c.cfg)
			ctx := t.Context()
			if c.cfg.Tenants {
				ctx = apptest.AddTenant(t, app, "acme")
			}
			_, err := app.Send(ctx, "1", apptest.Place{Cents: 5})
			livetest.Check(t, err)
			app.Close()
			database := pool.Config().ConnConfig.Database
			cli := func(args ...string) (string, error) {
				return run(t, append(args, "--database", pgtest.URL(pool), "--schema", c.cfg.Schema)...)
			}
			_, err = cli("migrate", "--index-events", "--index-correlations", "--index-erasures")
			livetest.Check(t, err)
			livetest.Exec(t, pool, `SELECT readmodels."status_v2$ddl"('unindex', 0)`) // as after an interrupted load
			full := catalogOf(t, pool)

			for _, args := range [][]string{{"reset"}, {"reset", "--confirm", "production"}} {
				out, err := cli(args...)
				wantContains(t, out, "not a development database", "A reset drops:", "with 1 event\n", "table readmodels.status_v2\n", "view readmodels.lines\n", "schema hourly_v1,")
				wantContains(t, out, "type readmodels.status_v2_")
				apptest.WantError(t, err, "nothing was dropped, because --confirm", "--confirm "+database)
				if exitCode(err) != exitRefused || !slices.Equal(catalogOf(t, pool), full) {
					t.Errorf("%q: exit code %d, or the database has changed", args, exitCode(err))
				}
			}
			_, err = cli("reset", "--confirm", database)
			livetest.Check(t, err)
			if diff := cmp.Diff(before, catalogOf(t, pool)); diff != "" {
				t.Errorf("the objects differ from those before the installation:\n%s", diff)
			}
			out, err := cli("reset", "--confirm", database)
			livetest.Check(t, err)
			wantContains(t, out, "nothing to drop")
			_, err = cli("reset", "--confirm", "production")
			apptest.WantError(t, err, "is not the name of the database")
			newFullApp(t, pool, c.cfg)
		})
	}
}

func TestResetRefusesWorkersAndDependents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, newFullApp(t, pool, daybook.Config{}))
	apptest.PlaceOrder(t, app, "1")
	livetest.Check(t, apptest.WaitIdle(t, app))
	reset := func() error {
		_, err := run(t, "reset", "--database", pgtest.URL(pool), "--confirm", pool.Config().ConnConfig.Database)
		return err
	}
	apptest.WantError(t, reset(), "is running: stop it first")
	app.Close()

	dependents := []struct{ make, undo, name string }{
		{"CREATE VIEW report AS TABLE readmodels.status", "DROP VIEW report", "view report"},
		{"CREATE MATERIALIZED VIEW counts AS SELECT count(*) FROM daybook.events", "DROP MATERIALIZED VIEW counts", "materialized view counts"},
		{"CREATE TABLE notes (id text REFERENCES daybook.streams)", "DROP TABLE notes", "constraint notes_id_fkey on table notes"},
		{"CREATE TABLE copies (line lines_v1.lines)", "DROP TABLE copies", "column line of table copies"},
		{"CREATE FUNCTION owner(s text) RETURNS text RETURN daybook.tenant_of(s)", "DROP FUNCTION owner", "function owner(text)"},
		{"CREATE INDEX by_actor ON daybook.events (actor)", "DROP INDEX daybook.by_actor", "index daybook.by_actor"},
		{"CREATE INDEX by_cents ON readmodels.status_v2 (cents)", "DROP INDEX readmodels.by_cents", "index readmodels.by_cents"},
		{
			"CREATE TRIGGER audit BEFORE UPDATE ON daybook.streams FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()",
			"DROP TRIGGER audit ON daybook.streams", "trigger audit on table daybook.streams",
		},
		{"CREATE POLICY mine ON lines_v1.lines USING (true)", "DROP POLICY mine ON lines_v1.lines", "policy mine on table lines_v1.lines"},
		{"CREATE TABLE lines_v1.extra (id int)", "DROP TABLE lines_v1.extra", "table lines_v1.extra"},
		{"CREATE VIEW lines_v1.one AS SELECT 1", "DROP VIEW lines_v1.one", "view lines_v1.one"},
		{"CREATE PUBLICATION feed FOR TABLE readmodels.status_v2", "DROP PUBLICATION feed", "publication of table readmodels.status_v2 in publication feed"},
	}
	for _, d := range dependents {
		livetest.Exec(t, pool, d.make)
	}
	before := catalogOf(t, pool)
	err := reset()
	if exitCode(err) != exitRefused || !slices.Equal(catalogOf(t, pool), before) {
		t.Fatalf("got %v, want a refusal that changes nothing", err)
	}
	for _, d := range dependents {
		apptest.WantError(t, err, d.name+" is yours")
		livetest.Exec(t, pool, d.undo)
	}
	livetest.Check(t, reset())
}

func TestAdvisedResetSparesADeployedDatabase(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	args := []string{"reset", "--confirm", pool.Config().ConnConfig.Database, "--if-development", "--database", pgtest.URL(pool)}
	_, err := run(t, args...)
	apptest.WantError(t, err, "nothing was dropped", "is not a development database")
	livetest.Check(t, development.Mark(t.Context(), pool))
	out, err := run(t, args...)
	livetest.Check(t, err)
	wantContains(t, out, "Dropped:")
}

func TestResetKeepsWhatIsCreatedMeanwhile(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	newFullApp(t, pool, daybook.Config{}).Close()
	// The trigger holds the reset after its last check.
	livetest.Exec(t, pgtest.Superuser(t, pool), `
CREATE FUNCTION hold() RETURNS event_trigger LANGUAGE plpgsql SET lock_timeout = 0 AS 'BEGIN PERFORM pg_advisory_xact_lock(21); END';
CREATE EVENT TRIGGER hold ON sql_drop EXECUTE FUNCTION hold()`)
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	livetest.Exec(t, tx, "SELECT pg_advisory_xact_lock(21)")
	result := make(chan error, 1)
	go func() {
		_, err := run(t, "reset", "--database", pgtest.URL(pool), "--confirm", pool.Config().ConnConfig.Database)
		result <- err
	}()
	const locks = "SELECT FROM pg_locks JOIN pg_database d ON d.oid = database WHERE datname = current_database()"
	livetest.Until(t, pool, "the reset waits", "SELECT EXISTS ("+locks+" AND objid = 21 AND NOT granted)")
	for relation, want := range map[string]bool{"daybook.events": true, "daybook.projection_complete": true, "readmodels.status": true, "pg_namespace": false} {
		if livetest.QueryValue[bool](t, pool, "SELECT EXISTS ("+locks+" AND relation = $1::text::regclass AND mode = 'AccessExclusiveLock')", relation) != want {
			t.Errorf("%s: locked is %t", relation, !want)
		}
	}
	livetest.Exec(t, tx, "CREATE TABLE lines_v1.mine (id int)")
	livetest.Check(t, tx.Commit(t.Context()))
	apptest.WantError(t, <-result, "nothing was dropped")
	livetest.Exec(t, pool, "SELECT FROM lines_v1.mine, daybook.events")

	s := settings{schema: "daybook", out: io.Discard}
	livetest.Exec(t, pool, "DROP TABLE lines_v1.mine")
	err = s.reset(t.Context(), livetest.RuntimeRole(t, pool, "daybook"), pool.Config().ConnConfig.Database)
	apptest.WantError(t, err, "nothing was dropped", "connect as the role that owns the store")
}
