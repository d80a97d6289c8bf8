package pgstore_test

import (
	"context"
	"errors"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var (
	optionalIndex = regexp.MustCompile(`events_\d+_(by_type|by_category|replacing)`)
	readsEvents   = regexp.MustCompile(`\.events [^(]`)
)

func TestIndexEventsServesSelectiveFilters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	mustExec(t, pool, `
INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
SELECT n, gen_random_uuid(), 0, CASE n % 2000 WHEN 0 THEN 'rare-1' ELSE 'common-1' END, CASE n % 1000 WHEN 0 THEN 'rare' ELSE 'common' END,
       repeat('x', 200)::bytea FROM generate_series(1, 12000) AS n`)
	mustAppend(t, store, eventstore.To(newStream("common"), eventstore.NoStream, eventstore.EventData{
		Type: "renamed", Metadata: eventstore.Metadata{Headers: map[string]string{upcast.ReplacesHeader: "(renamed<rare)"}}}))
	rare, common := []string{"rare"}, []string{"common"}
	cases := []struct {
		types, categories []string
		events            int
		index             string
	}{{rare, nil, 13, "by_type"}, {nil, rare, 6, "by_category"}, {rare, common, 7, "by_type"}, {common, nil, 500, "pkey"}, {nil, common, 500, "pkey"}}
	read := func() (results [][]eventstore.Position) {
		for _, c := range cases {
			var positions []eventstore.Position
			for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{Types: c.types, Categories: c.categories, Limit: 500}) {
				livetest.Check(t, err)
				positions = append(positions, e.Position)
			}
			if results = append(results, positions); len(positions) != c.events {
				t.Errorf("%+v: wrong number of events: %d", c, len(positions))
			}
		}
		return results
	}
	before := read()
	livetest.Check(t, postgres.IndexEvents(t.Context(), pool, ""))
	if !reflect.DeepEqual(read(), before) {
		t.Error("the indexes change the results")
	}
	tx := beginTx(t, store.Pool())
	mustExec(t, tx, `SET LOCAL daybook.safe = 12001`)
	for _, c := range cases {
		plan := strings.Join(livetest.QueryColumn[string](t, tx, `EXPLAIN `+pgstore.Statements("daybook")["pageFiltered.Summed"],
			0, 12001, 500, pgsql.NotNull(c.types), pgsql.NotNull(c.categories), math.MaxInt), "\n")
		if !strings.Contains(plan, "events_1_"+c.index) {
			t.Errorf("%+v: the plan does not use the index:\n%s", c, plan)
		}
	}
}

func TestOnlySparsePagesAreReplanned(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{MaxConns: 1})
	mustAppend(t, store, eventstore.To(newStream("dense"), eventstore.NoStream, manyEvents(30)...))
	mustExec(t, pool, `SELECT setval('daybook.log_position', 1000000)`)
	mustAppend(t, store, eventstore.To(newStream("sparse"), eventstore.NoStream, newEvent("x")))
	_, err := store.SafeHead(t.Context())
	livetest.Check(t, err)
	for _, c := range []struct {
		category string
		prepared int
	}{{"sparse", 0}, {"dense", 2}} {
		var page protocol.Page
		for range 3 {
			page, err = store.Log().ReadPage(t.Context(), page.Through, eventstore.Filter{Categories: []string{c.category}}, 10)
			livetest.Check(t, err)
		}
		got := queryValue[int](t, store.Pool(), `SELECT coalesce(max(generic_plans + custom_plans), 0) FROM pg_prepared_statements WHERE statement = $1`,
			pgstore.Statements("daybook")["pageFiltered.Capped"])
		if got != c.prepared {
			t.Errorf("%s: %d of 3 pages used the prepared statement, want %d", c.category, got, c.prepared)
		}
	}
}

// All indexes of an empty table look equally cheap. A cached plan that chose a wrong one would scan it as it grows.
func TestIndexEventsLeavesCachedPlansAlone(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	livetest.Check(t, postgres.IndexEvents(t.Context(), pool, ""))
	for _, analyzed := range []bool{false, true} {
		if analyzed {
			mustExec(t, pool, `VACUUM ANALYZE daybook.events`)
		}
		tx := beginTx(t, store.Pool())
		mustExec(t, tx, `SET LOCAL plan_cache_mode = force_generic_plan`)
		statements := pgstore.Statements("daybook")
		statements["by position"] = `SELECT data FROM daybook.events WHERE position = $1`
		for name, sql := range statements {
			if strings.HasPrefix(name, "check") || !readsEvents.MatchString(sql) { // a check reads everything, once
				continue
			}
			if plan, err := genericPlan(t.Context(), tx.Conn(), sql); err != nil || optionalIndex.MatchString(plan) {
				t.Errorf("%s (analyzed: %v) uses %s: %v", name, analyzed, optionalIndex.FindString(plan), err)
			}
		}
		mustCommit(t, tx)
	}
}

func TestIndexEventsResumesWithoutBlockingAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const schema = "Day-Book"
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, RangeSize: 100}))
	store := openStore(t, pool, pgstore.Config{Schema: schema})
	snapshot := beginTx(t, pool) // a concurrent build waits for it
	mustExec(t, snapshot, `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
	var interrupted, resumed errgroup.Group
	build := func() error { return postgres.IndexEvents(t.Context(), pool, schema) }
	interrupted.Go(build)
	const waiting = ` FROM pg_stat_progress_create_index WHERE datname = current_database() AND phase = 'waiting for old snapshots'`
	livetest.Until(t, pool, "the build waits", `SELECT count(*) > 0`+waiting)
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(3)...))
	mustExec(t, pool, `SELECT "Day-Book".ensure_ranges(3)`)
	mustExec(t, pool, `SELECT pg_cancel_backend(pid)`+waiting)
	if interrupted.Wait() == nil {
		t.Fatal("a cancelled build succeeded")
	}
	mustCommit(t, snapshot)
	resumed.Go(build)
	resumed.Go(build)
	livetest.Check(t, resumed.Wait())
	mustExec(t, rolePool(t, pool, schema), `SELECT "Day-Book".ensure_ranges(4)`)
	got := livetest.QueryColumn[int](t, pool, `
SELECT count(*) FILTER (WHERE i.indisvalid) FROM pg_partition_tree('"Day-Book".events') p
  LEFT JOIN pg_index i ON i.indrelid = p.relid AND NOT i.indisunique GROUP BY p.relid`)
	if len(got) < 6 || slices.Min(got) != 3 || slices.Max(got) != 3 {
		t.Errorf("valid optional indexes per table: %v, want 3 each", got)
	}
}

func TestIndexErasuresAddsWhatAnUpgradeHasLeftOut(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	const indexes = `
SELECT regexp_replace(pg_get_indexdef(indexrelid), 'INDEX \S+', '') FROM pg_index
 WHERE indisvalid AND indpred IS NOT NULL AND indrelid::regclass::text ~ '^daybook.(outbox|operations)' ORDER BY 1`
	want := livetest.QueryColumn[string](t, pool, indexes)
	mustExec(t, pool, `DROP INDEX daybook.outbox_by_tenant, daybook.operations_by_tenant`)
	for range 2 {
		livetest.Check(t, postgres.IndexErasures(t.Context(), pool, ""))
		if got := livetest.QueryColumn[string](t, pool, indexes); !slices.Equal(got, want) {
			t.Errorf("got the indexes %q, want those of a new store: %q", got, want)
		}
	}
}

func TestIndexEventsExplainsRefusals(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	if _, ok := errors.AsType[*postgres.SchemaError](postgres.IndexEvents(context.Background(), pool, "missing")); !ok {
		t.Error("missing schema: want a SchemaError")
	}
	for remedy, pool := range map[string]*pgxpool.Pool{
		"the role that runs migrations": rolePool(t, pool, "daybook"),
		"connect directly":              poolBehindPooler(t, pool, 1, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec }),
	} {
		if err := postgres.IndexEvents(t.Context(), pool, ""); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Errorf("got %v, want %q", err, remedy)
		}
	}
}
