package projection

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Every statement on a view's table uses its primary key, even if the table was analyzed while empty.
func TestQueriesUseIndexes(t *testing.T) {
	t.Parallel()
	v := View[struct {
		A string
		B int
	}, everything]{
		Name: "planned", Version: 1, Events: testEvents,
		Folds: []Fold[struct {
			A string
			B int
		}, everything]{On(func(Event[added]) struct {
			A string
			B int
		} {
			return struct {
				A string
				B int
			}{}
		}, func(s everything, _ Event[added]) everything { return s })},
	}
	pool := pgtest.New(t)
	w := openFixture(t, pool, v)
	d, err := v.define()
	if err != nil {
		t.Fatal(err)
	}
	for _, analysed := range []bool{false, true} {
		if analysed {
			w.exec("VACUUM ANALYZE readmodels.planned_v1")
			w.exec("VACUUM ANALYZE daybook.segments")
			w.exec("VACUUM ANALYZE daybook.consumers")
			w.exec("VACUUM ANALYZE daybook.checkpoints")
			w.exec("VACUUM ANALYZE daybook.parked")
			w.exec("VACUUM ANALYZE daybook.held")
			w.exec("VACUUM ANALYZE daybook.letters")
		}
		// These are the planner settings of production. A runner's batch sets them in its first statement, and Get and
		// inline batches use guardSQL.
		for name, sql := range map[string]string{"load": d.table.LoadSQL, "get": d.table.GetSQL, "upsert": d.table.UpsertSQL, "remove": d.table.RemoveSQL} {
			checkNoSeqScan(t, w, name, sql, "SET LOCAL enable_seqscan = off; SET LOCAL plan_cache_mode = force_generic_plan", "", nil)
		}
		// Tables with only a few rows per consumer may be scanned.
		small := []string{"store", "consumers", "segments", "checkpoints", "parked", "projection_versions"}
		restart := &pgx.Batch{}
		parking.Owner{Schema: "daybook"}.Reset(restart, parking.By{})
		for name, sql := range map[string]string{"parked": waitParkedSQL, "letter": openLetterSQL, "restart": restart.QueuedQueries[0].SQL} {
			checkNoSeqScan(t, w, name, pgsql.Expand(sql, "daybook"), "SET LOCAL enable_seqscan = off; SET LOCAL plan_cache_mode = force_generic_plan", "", small)
		}
		for name, sql := range map[string]string{"ask": waitProgressSQL, "ask as usual": waitUsualSQL} {
			checkNoSeqScan(t, w, name, pgsql.Expand(sql, "daybook"), "SET LOCAL plan_cache_mode = force_generic_plan", "", small)
		}
	}
	// These queries are planned with their arguments on each call, so check them on a larger log.
	for range 20 {
		var events []any
		for range 200 {
			events = append(events, added{1})
		}
		w.append("planned", events...)
	}
	lagSQL, _ := lagQuery(consumer.Ref{Name: "planned", Version: 1}).Statement()
	for _, st := range []struct{ name, sql, values string }{
		{"head", waitHeadSQL, "3999"}, {"lag", lagSQL, "'planned', 1"},
	} {
		checkNoSeqScan(t, w, st.name, pgsql.Expand(st.sql, "daybook"), "SET LOCAL plan_cache_mode = force_custom_plan", st.values,
			[]string{"store", "consumers", "segments", "checkpoints", "parked"})
	}
}

// checkNoSeqScan fails the test if the plan of a statement scans a table that is not listed in may. If values is empty,
// all parameters are NULL.
func checkNoSeqScan(t *testing.T, w *fixture, name, sql, settings, values string, scannable []string) {
	t.Helper()
	tx, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(t.Context()) }()
	if _, err := tx.Exec(t.Context(), settings+"; PREPARE p AS "+sql); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	var params int // only the server knows the number of parameters
	if err := tx.QueryRow(t.Context(), "SELECT cardinality(parameter_types) FROM pg_prepared_statements WHERE name = 'p'").Scan(&params); err != nil {
		t.Fatal(err)
	}
	if values == "" {
		values = strings.TrimSuffix(strings.Repeat("NULL,", params), ",")
	}
	lines := livetest.QueryColumn[string](t, tx, fmt.Sprintf("EXPLAIN EXECUTE p(%s)", values))
	for _, line := range lines {
		_, table, scans := strings.Cut(line, "Seq Scan on ")
		if table, _, _ = strings.Cut(table, " "); scans && !slices.Contains(scannable, table) {
			t.Errorf("%s with %q scans %s:\n%s", name, settings, table, strings.Join(lines, "\n"))
		}
	}
	livetest.Exec(t, tx, "DEALLOCATE p")
}

var _ consumer.Source = (*pgstore.Log)(nil)
