package projection

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestConcurrentInstall(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	v, p := counts("many"), loggingProjection("many_log")
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			own, err := pgxpool.NewWithConfig(t.Context(), pool.Config())
			if err != nil {
				t.Error(err)
				return
			}
			defer own.Close()
			for range 3 {
				if err := Install(t.Context(), own, v, p); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	w := openFixture(t, pool)
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.segments WHERE first_partition = 0 AND last_partition = (SELECT partitions - 1 FROM daybook.store)"); n != 2 {
		t.Errorf("%d segments, want 2", n)
	}
}

func TestNotInstalled(t *testing.T) {
	t.Parallel()
	v := counts("absent")
	w := newFixture(t)
	e := mustBe[*NotInstalledError](t, w.runner(Config{}, v).Run(t.Context()))
	if e.Projection != "absent" || !strings.Contains(e.Error(), "App.Project") {
		t.Errorf("got %v, want the projection and the remedy", e)
	}
	_, err := v.Get(t.Context(), w.pool, "x")
	mustBe[*NotInstalledError](t, err)
	empty := pgtest.Empty(t)
	if e := mustBe[*NotInstalledError](t, Install(t.Context(), empty, v)); !strings.Contains(e.Error(), "call postgres.Migrate or run `daybook migrate` first") ||
		strings.Contains(e.Error(), "App.Project") {
		t.Errorf("without a store: got %v, want only the advice to migrate", e)
	}
}

func TestChangedColumnsNeedNewVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("shaped")
	w := newFixture(t, v)
	token := w.append("s", added{7})
	type wider struct {
		Sum  int64
		Note string
	}
	changed := View[string, wider]{
		Name: "shaped", Version: 1, Events: testEvents,
		Folds: []Fold[string, wider]{On(ByStream, func(s wider, e Event[added]) wider { return wider{s.Sum + e.Payload.N, "new"} })},
	}
	for _, err := range []error{Install(t.Context(), w.pool, changed), w.runner(Config{}, changed).Run(t.Context())} {
		if e := mustBe[*ShapeError](t, err); !strings.Contains(e.Have, "events bigint") || !strings.Contains(e.Want, "note text") || !strings.Contains(e.Error(), "raise Version") {
			t.Errorf("got %v, want both shapes and the remedy", e)
		}
	}
	changed.Version = 2
	w.install(changed)
	w.start(w.runner(Config{}, v))
	w.start(w.runner(Config{}, changed))
	w.wait(token, v, changed) // both versions run side by side
	if got := rowsOf(w, v)["s"].Sum; got != 7 {
		t.Errorf("version 1 has the sum %d, want 7", got)
	}
	if note := queryValue[string](w, "SELECT note FROM readmodels.shaped WHERE key = 's'"); note != "new" {
		t.Errorf("the SQL view shows %q, want version 2", note)
	}
}

// Install recreates a manually dropped table, which is then filled from the beginning of the log.
func TestInstallRecreatesDroppedTable(t *testing.T) {
	t.Parallel()
	v := counts("dropped")
	w := newFixture(t, v)
	token := w.append("s", added{7})
	stop := w.start(w.runner(Config{}, v))
	w.wait(token, v)
	stop()
	w.exec("DROP TABLE readmodels.dropped_v1 CASCADE")
	if e := mustBe[*NotInstalledError](t, w.runner(Config{}, v).Run(t.Context())); !strings.Contains(e.Missing, "dropped_v1") {
		t.Errorf("got %v, want an error that names the table", e)
	}
	w.install(v)
	w.start(w.runner(Config{}, v))
	w.wait(token, v)
	if got := rowsOf(w, v)["s"].Sum; got != 7 {
		t.Errorf("got sum %d, want 7", got)
	}
}

// Schema and column names may be SQL keywords or need quoting.
func TestNamesThatNeedQuoting(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const schema = "My Store-1"
	pool := pgtest.Empty(t)
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{Schema: schema}); err != nil {
		t.Fatal(err)
	}
	store := livetest.Store(t, pool, pgstore.Config{Schema: schema})
	w := &fixture{t, pool, store}
	type key struct {
		User  string `db:"user"`
		Order int    `db:"Order \"no\""`
	}
	type state struct {
		Select int64 `db:"select"`
		C0, N  int64
	}
	v := View[key, state]{
		Name: "table", Version: 1, Events: testEvents, Schema: "Read-Models", StoreSchema: schema,
		Folds: []Fold[key, state]{On(func(e Event[added]) key { return key{e.Stream.ID, int(e.Payload.N)} },
			func(s state, e Event[added]) state { return state{s.Select + 1, 2, 3} })},
	}
	w.install(v)
	w.start(w.runner(Config{}, v))
	w.wait(w.append("a", added{1}, added{1}, added{2}), v)
	if diff := cmp.Diff(map[key]state{{"a", 1}: {2, 2, 3}, {"a", 2}: {1, 2, 3}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
}

// A runner's role needs no CREATE privilege.
func TestRunnerNeedsNoCreatePrivilege(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("granted")
	w := newFixture(t, v)
	w.exec(`DO $$ BEGIN
	  IF NOT EXISTS (SELECT 1 FROM pg_roles WHERE rolname = 'daybook_projection_app') THEN CREATE ROLE daybook_projection_app; END IF;
	EXCEPTION WHEN duplicate_object OR unique_violation THEN NULL; END $$`)
	for _, sql := range []string{
		"GRANT USAGE ON SCHEMA readmodels, daybook TO daybook_projection_app",
		"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels TO daybook_projection_app",
		"GRANT SELECT ON ALL TABLES IN SCHEMA daybook TO daybook_projection_app",
		"GRANT UPDATE ON daybook.segments, daybook.consumers, daybook.checkpoints, daybook.projection_versions TO daybook_projection_app",
		"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA daybook TO daybook_projection_app",
	} {
		w.exec(sql)
	}
	cfg := w.pool.Config()
	cfg.ConnConfig.RuntimeParams["role"] = "daybook_projection_app"
	app := livetest.Connect(t, cfg)
	if _, err := app.Exec(t.Context(), "CREATE TABLE readmodels.mine (n int)"); err == nil {
		t.Fatal("the role may create tables")
	}
	r, err := NewRunner(app, w.store.Log(), Config{}, v)
	if err != nil {
		t.Fatal(err)
	}
	w.start(r)
	w.wait(w.append("s", added{1}), v)
}

func TestDefinitionsAreChecked(t *testing.T) {
	t.Parallel()
	pool := &pgxpool.Pool{}
	type unknown struct{}
	fold := On(ByStream, count.added)
	ok := counts("ok")
	for want, defs := range map[string][]Definition{
		`Name: "Bad Name"`:          {View[string, count]{Name: "Bad Name", Version: 1, Events: testEvents, Folds: []Fold[string, count]{fold}}},
		`not ending like "_v1"`:     {counts("a_v1")},
		"Version: 0":                {View[string, count]{Name: "a", Events: testEvents, Folds: []Fold[string, count]{fold}}},
		"Events: is nil":            {View[string, count]{Name: "a", Version: 1, Folds: []Fold[string, count]{fold}}},
		"Folds: is empty":           {View[string, count]{Name: "a", Version: 1, Events: testEvents}},
		"Folds[0]: is zero":         {View[string, count]{Name: "a", Version: 1, Events: testEvents, Folds: []Fold[string, count]{{}}}},
		"projection.unknown is not": {View[string, count]{Name: "a", Version: 1, Events: testEvents, Folds: []Fold[string, count]{On(ByStream, func(c count, _ Event[unknown]) count { return c })}}},
		"is a pointer":              {View[string, *count]{Name: "a", Version: 1, Events: testEvents, Folds: []Fold[string, *count]{On(ByStream, func(c *count, _ Event[added]) *count { return c })}}},
		"ForeignTables: true":       {Projection{Name: "a", Version: 1, Events: testEvents}},
		"Handlers: is empty":        {Projection{Name: "a", Version: 1, ForeignTables: true, Events: testEvents}},
		"Handlers[0]: is zero":      {Projection{Name: "a", Version: 1, ForeignTables: true, Events: testEvents, Handlers: []Handler{{}}}},
	} {
		if _, err := NewRunner(pool, deadSource{}, Config{}, defs...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error with %q, got %v", want, err)
		}
	}
	_, err := NewRunner(nil, nil, Config{Lease: 1, BatchSize: -1, Attempts: -1}, ok)
	for _, want := range []string{"Config.Lease", "Config.BatchSize", "Config.Attempts"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q: %v", want, err)
		}
	}
}

type deadSource struct{}

func (deadSource) ReadPage(context.Context, eventstore.Position, eventstore.Filter, int) (protocol.Page, error) {
	return protocol.Page{}, errors.New("dead")
}

func (deadSource) Wait(context.Context, eventstore.Position) error { return errors.New("dead") }

func TestSetupRunsOnce(t *testing.T) {
	t.Parallel()
	p := loggingProjection("set_up")
	n := 0
	setup := p.Setup
	p.Setup = func(ctx context.Context, tx pgx.Tx) error { n++; return setup(ctx, tx) }
	w := newFixture(t, p)
	w.install(p)
	if n != 1 {
		t.Errorf("Setup ran %d times, want 1", n)
	}
	p.Name, p.Setup = "set_up_badly", func(context.Context, pgx.Tx) error { return errors.New("no room") }
	if err := Install(t.Context(), w.pool, p); err == nil || !strings.Contains(err.Error(), "no room") {
		t.Errorf("got %v, want the error of Setup", err)
	}
	mustBe[*NotInstalledError](t, w.runner(Config{}, p).Run(t.Context()))
}

func TestInstallCreatesSchemaBeforeSetup(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	p := Projection{
		Name: "first_of_all", Version: 1, ForeignTables: true, Events: testEvents,
		Handlers: []Handler{Handle(func(context.Context, pgx.Tx, Event[added]) error { return nil })},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE readmodels.first_of_all (n bigint)")
			return err
		},
	}
	w.install(p)
	w.install(p) // already registered, so Setup does not run again
}

// A switch waits for an open transaction that has read the SQL view. Later readers must not queue behind that switch.
func TestPendingSwitchDoesNotBlockReaders(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := counts("repointed")
	w := newFixture(t, view)
	open, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = open.Rollback(t.Context()) }()
	livetest.Exec(t, open, "SELECT FROM readmodels.repointed")
	view.Version = 2
	w.install(view)
	w.start(w.runner(Config{}, view))
	for range 20 {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		if _, err := w.pool.Exec(ctx, "SELECT pg_sleep(0.05); SELECT FROM readmodels.repointed"); err != nil {
			t.Fatalf("read during the pending switch: %v", err)
		}
		cancel()
	}
	const switched = "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2"
	if queryValue[bool](w, switched) {
		t.Fatal("the view was replaced under a transaction that has read it")
	}
	if err := open.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	livetest.Until(t, w.pool, "version 2 is active", switched)
}
