package projection

import (
	"context"
	"crypto/rand"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection/admin"
)

// loadedRows is the number of events and rows of an indexFixture. They fill several batches.
const loadedRows = 3 * largeLoad

type titled struct {
	Title string
	Rank  int64
	Tags  *[1]int64
}

// titles has a row for each event. The title of the row long does not fit into an index.
func titles(version int, long int64) View[int64, titled] {
	var text strings.Builder
	for range 400 {
		text.WriteString(rand.Text())
	}
	return View[int64, titled]{
		Name: "titles", Version: version, Events: testEvents, Indexes: [][]string{{"rank"}, {"title"}, {"tags[]"}}, Search: []string{"title"},
		Folds: []Fold[int64, titled]{On(func(e Event[added]) int64 { return e.Payload.N }, func(_ titled, e Event[added]) titled {
			if e.Payload.N == long {
				return titled{text.String(), e.Payload.N, nil}
			}
			return titled{"volume " + strconv.FormatInt(e.Payload.N, 10), e.Payload.N, &[1]int64{e.Payload.N % 3}}
		})},
	}
}

// indexFixture has an active version 1 of titles, and an installed version 2. Its workers have no DDL rights.
type indexFixture struct {
	*fixture
	worker  *fixture
	indexes []string // of each version
}

func newIndexFixture(t *testing.T, pool *pgxpool.Pool) indexFixture {
	w := indexFixture{fixture: openFixture(t, pool, titles(1, 0))}
	for n := range int64(loadedRows / 10) {
		var events []any
		for i := range int64(10) {
			events = append(events, added{10*n + i + 1})
		}
		w.append(strconv.FormatInt(n, 10), events...)
	}
	head, err := w.store.HeadToken(t.Context())
	livetest.Check(t, err)
	livetest.Check(t, w.runner(Config{}, titles(1, 0)).catchUp(t.Context(), head))
	w.install(titles(2, 0))
	role := livetest.RuntimeRole(t, pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	w.worker = &fixture{t, role, livetest.Store(t, role, pgstore.Config{})}
	w.indexes = w.indexesOf("titles_v1")
	return w
}

// indexesOf returns the definitions and comments of a table's secondary indexes.
func (w indexFixture) indexesOf(table string) []string {
	return livetest.QueryColumn[string](w.t, w.pool, `
		SELECT concat(substring(pg_get_indexdef(indexrelid) FROM ' USING .*'), obj_description(indexrelid, 'pg_class')) FROM pg_index
		 WHERE indrelid = $1::text::regclass AND indisvalid AND NOT indisunique ORDER BY 1`, pgx.Identifier{"readmodels", table}.Sanitize())
}

func (w indexFixture) wantIndexes(table string) {
	w.t.Helper()
	if got := w.indexesOf(table); !slices.Equal(got, w.indexes) || len(got) < 3 {
		w.t.Errorf("%s has the indexes %q, want %q", table, got, w.indexes)
	}
	w.wantNoStandIns()
}

func (w indexFixture) wantNoStandIns() {
	w.t.Helper()
	if n := queryValue[int](w.fixture, "SELECT count(*) FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace AND relkind IN ('c', 'S')"); n > 0 {
		w.t.Errorf("%d stand-ins for indexes are left", n)
	}
}

// holdLoad makes each insert into a table wait at its end, until release is called.
func (w indexFixture) holdLoad(table string) (release func()) {
	w.exec(`CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NULL; END $$;
		CREATE TRIGGER hold AFTER INSERT ON readmodels.` + table + ` EXECUTE FUNCTION hold()`)
	conn, err := pgx.ConnectConfig(w.t.Context(), w.pool.Config().ConnConfig)
	livetest.Check(w.t, err)
	livetest.Exec(w.t, conn, "SELECT pg_advisory_lock(7)")
	release = func() { _ = conn.Close(context.Background()) } // the server may have crashed
	w.t.Cleanup(release)
	return release
}

const heldLoadSQL = `FROM pg_locks WHERE locktype = 'advisory' AND objid = 7 AND NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`

func (w indexFixture) awaitLoad() {
	livetest.Until(w.t, w.pool, "the load", "SELECT EXISTS (SELECT "+heldLoadSQL+")")
}

func (w indexFixture) wantSwitch() {
	w.t.Helper()
	livetest.Until(w.t, w.pool, "the switch", "SELECT role = 'active' FROM daybook.projection_versions WHERE version = 2")
	w.wantIndexes("titles_v2")
	if n := queryValue[int](w.fixture, "SELECT count(*) FROM readmodels.titles WHERE rank = key"); n != loadedRows {
		w.t.Errorf("%d rows are right, want %d", n, loadedRows)
	}
	if n, err := titles(2, 0).Count(w.t.Context(), w.worker.pool, Query{Where: map[string]any{"tags": Contains(1)}}); err != nil || n != loadedRows/3 {
		w.t.Errorf("%d rows have the tag, %v, want %d", n, err, loadedRows/3)
	}
}

func (w indexFixture) build(version int) versions.Build {
	builds, err := versions.List(w.t.Context(), w.pool, "daybook")
	livetest.Check(w.t, err)
	b, _ := versions.Find(builds, version)
	return b
}

func TestIndexesAreBuiltAfterALargeLoad(t *testing.T) {
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	release := w.holdLoad("titles_v2")
	next := titles(2, 0)
	next.ManualSwitch = true
	w.exec("UPDATE daybook.projection_versions SET intent = 'manual' WHERE version = 2")
	w.worker.start(w.worker.runner(Config{}, next))
	w.awaitLoad()
	if got := w.indexesOf("titles_v2"); len(got) > 0 {
		t.Errorf("the table is loaded with the indexes %q", got)
	}

	// Neither the reads nor the start of other processes wait for the load.
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if row, err := next.Get(ctx, w.pool, 7); err != nil || row.Rank != 7 {
		t.Errorf("got %+v, %v", row, err)
	}
	livetest.Check(t, Install(ctx, w.pool, next))

	release()
	livetest.Until(t, w.pool, "the rows", "SELECT EXISTS (SELECT FROM readmodels.titles_v2)")
	w.wantIndexes("titles_v2")
}

func TestIndexesSurviveAFailedLoad(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	t.Run("lost connection", func(t *testing.T) {
		t.Parallel()
		w := newIndexFixture(t, pgtest.New(t))
		release := w.holdLoad("titles_v2")
		w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
		w.awaitLoad()
		livetest.Exec(t, pgtest.Superuser(t, w.pool), "SELECT pg_terminate_backend(pid, 60000) "+heldLoadSQL)
		release()
		w.wantSwitch()
	})
	t.Run("timeout", func(t *testing.T) {
		t.Parallel()
		w := newIndexFixture(t, pgtest.New(t))
		release := w.holdLoad("titles_v2")
		stop := w.worker.start(w.worker.runner(Config{Timeout: 2 * time.Second}, titles(2, 0)))
		w.awaitLoad()
		livetest.Eventually(t, "the indexes return", func() bool { return len(w.indexesOf("titles_v2")) > 0 })
		release()
		stop()
		w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
		w.wantSwitch()
	})
	t.Run("crash of the server", func(t *testing.T) {
		t.Parallel()
		server, pool := livetest.Server(t)
		w := newIndexFixture(t, pool)
		w.holdLoad("titles_v2")
		w.worker.start(w.worker.runner(Config{Lease: 2 * time.Second}, titles(2, 0)))
		w.awaitLoad()
		livetest.Check(t, server.Kill())
		livetest.Check(t, server.Restart(t.Context()))
		pool.Reset()
		w.wantSwitch()
	})
}

func TestRowThatAnIndexRefusesNamesItsEvent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const bad = 2 * largeLoad
	for name, c := range map[string]struct {
		long       int64
		ddl, cause string
	}{
		"too long":  {long: bad, cause: "index row"},
		"duplicate": {ddl: "CREATE UNIQUE INDEX ON readmodels.titles_v2 ((rank % 1999)) WHERE rank IN (1, 2000)", cause: "duplicate key"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newIndexFixture(t, pgtest.New(t))
			if c.ddl != "" {
				w.exec(c.ddl)
			}
			release := w.holdLoad("titles_v2")
			w.worker.start(w.worker.runner(Config{Attempts: 1}, titles(2, c.long)))
			if c.ddl == "" { // a duplicate ends the load before the trigger
				w.awaitLoad()
				if got := w.indexesOf("titles_v2"); len(got) > 0 {
					t.Errorf("the table is loaded with the indexes %q", got)
				}
			}
			release()
			livetest.Until(t, w.pool, "the end of the log", "SELECT min(floor) >= $1 FROM daybook.segments WHERE version = 2", loadedRows)
			letters := livetest.QueryColumn[int](t, w.pool, "SELECT position FROM daybook.letters l WHERE version = 2 AND l::text LIKE '%' || $1 || '%'", c.cause)
			if !slices.Equal(letters, []int{bad}) {
				t.Errorf("the dead letters are at %v, want %d", letters, bad)
			}
			w.wantIndexes("titles_v2")
		})
	}
}

func TestShadowIsIndexedAfterALargeLoad(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	stop := w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.wantSwitch()
	stop()
	ops := admin.New(w.pool, "")
	livetest.Check(t, ops.Rebuild(t.Context(), "titles"))
	release := w.holdLoad(`"titles_v2$next"`)
	w.worker.start(w.worker.runner(Config{}, titles(2, 0)))
	w.awaitLoad()
	if shadow, live := w.indexesOf("titles_v2$next"), w.indexesOf("titles_v2"); len(shadow) > 0 || !slices.Equal(live, w.indexes) {
		t.Errorf("the shadow has the indexes %q, and the table %q", shadow, live)
	}
	release()
	livetest.Check(t, ops.Wait(t.Context(), "titles", nil))
	w.wantSwitch()
}

func TestOnlyAnEmptyBuildingTableLosesItsIndexes(t *testing.T) {
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	w.exec("DELETE FROM readmodels.titles_v1")
	w.worker.exec(`SELECT readmodels."titles_v1$ddl"('unindex', 0)`)
	w.wantIndexes("titles_v1")

	w.exec("INSERT INTO readmodels.titles_v2 VALUES (1, '', 1)")
	livetest.Check(t, w.build(2).DeferIndexes(t.Context(), w.worker.pool))
	w.wantIndexes("titles_v2")

	w.exec("DELETE FROM readmodels.titles_v2; CREATE INDEX by_hand ON readmodels.titles_v2 (rank DESC)")
	livetest.Check(t, w.build(2).DeferIndexes(t.Context(), w.worker.pool))
	if got := w.indexesOf("titles_v2"); len(got) != 1 || !strings.Contains(got[0], "DESC") {
		t.Errorf("got the indexes %q, want only the one that was made by hand", got)
	}

	// Nothing of a dropped version keeps the next one of its number from getting its indexes.
	w.exec("DROP TABLE readmodels.titles_v2")
	w.install(titles(2, 0))
	w.wantIndexes("titles_v2")
}

func TestBusyTableIsLoadedWithItsIndexes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newIndexFixture(t, pgtest.New(t))
	dump, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer dump.Rollback(context.Background())
	livetest.Exec(t, dump, "LOCK TABLE readmodels.titles_v2 IN ACCESS SHARE MODE")
	var log livetest.LogBuffer
	w.worker.start(w.worker.runner(Config{Logger: log.Logger()}, titles(2, 0)))
	w.wantSwitch()
	if !strings.Contains(log.String(), "loaded with its indexes in place") {
		t.Errorf("the log does not report it:\n%s", &log)
	}
}
