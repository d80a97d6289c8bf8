package projection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// ignorePgxReader ignores the background reader of a pgx connection, which may be idle in a pool that outlives the runner.
var ignorePgxReader = goleak.IgnoreAnyFunction("github.com/jackc/pgx/v5/pgconn/internal/bgreader.(*BGReader).bgRead")

// Run returns within two seconds under load, and leaks no goroutine or connection. The test is not parallel, because it
// counts goroutines.
func TestShutdownUnderLoad(t *testing.T) {
	v, p := counts("ended"), loggingProjection("ended_log")
	w := newFixture(t, v, p)
	// Start the goroutines that live as long as the pool.
	w.append("s", added{1})
	before := goleak.IgnoreCurrent()
	loadCtx, endLoad := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for loadCtx.Err() == nil {
			var events []any
			for range 100 {
				events = append(events, added{1})
			}
			_, err := w.store.Append(loadCtx, eventstore.To(stream("s"), eventstore.AnyVersion, encode(t, events...)...))
			if err != nil && loadCtx.Err() == nil {
				t.Error(err)
			}
		}
	}()
	for range 5 {
		stop := w.start(w.runner(Config{BatchSize: 50}, v, p))
		livetest.Eventually(t, "the projections advance", func() bool { return queryValue[int64](w, "SELECT min(floor) FROM daybook.segments") > 0 })
		livetest.StopWithin(t, 2*time.Second, stop)
	}
	endLoad()
	<-ended
	if err := goleak.Find(before, ignorePgxReader); err != nil {
		t.Error(err)
	}
}

// A handler that ignores cancellation cannot block Run, keep its lease or commit.
func TestShutdownAbandonsStuckHandler(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	entered, release := make(chan struct{}), make(chan struct{})
	var first atomic.Bool
	p := loggingProjection("deaf", func(context.Context, pgx.Tx, Event[added]) error {
		if first.CompareAndSwap(false, true) {
			close(entered)
			<-release
		}
		return nil
	})
	w := newFixture(t, p)
	token := w.append("s", added{1})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	r := w.runner(Config{}, p)
	go func() { done <- r.Run(ctx) }()
	<-entered
	cancel()
	began := time.Now()
	select {
	case err := <-done:
		var late *ShutdownError
		if !errors.As(err, &late) || len(late.Consumers) != 1 || !strings.Contains(err.Error(), "deaf") {
			t.Errorf("Run returned %v, want a ShutdownError that names the projection", err)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Run took %v, want at most 3s", took)
		}
	case <-time.After(waitTimeout):
		t.Fatal("Run did not return")
	}
	close(release)
	w.start(w.runner(Config{}, p))
	w.wait(token, p)
	if got := loggedValues(w, "deaf"); len(got) != 1 {
		t.Errorf("applied %v, want one event", got)
	}
}

func TestRunTwice(t *testing.T) {
	t.Parallel()
	v := counts("twice")
	w := newFixture(t, v)
	r := w.runner(Config{}, v)
	stop := w.start(r)
	w.wait(w.append("s", added{1}), v)
	if err := r.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "runs already") {
		t.Errorf("a concurrent Run returned %v, want an error", err)
	}
	stop()
	stop = w.start(r) // a runner can run again after Run has returned
	w.wait(w.append("s", added{1}), v)
	stop()
}

// One of two runners applies events. The other stands by and takes over when the first stops.
func TestStandbyTakesOver(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := counts("standing_by")
	w := newFixture(t, v)
	a, b := w.runner(Config{}, v), w.runner(Config{}, v)
	stop := w.start(a)
	w.wait(w.append("s", added{1}), v)
	w.start(b)
	livetest.Eventually(t, "the second runner is on standby", func() bool {
		h := b.Health(t.Context())
		return h.Ready && h.Parts[0].State == "standby"
	})
	lag, err := b.Lag(t.Context())
	if err != nil || lag[0].Owner == "" || lag[0].State != "running" {
		t.Errorf("got lag %+v, %v; want a running projection with an owner", lag, err)
	}
	for range 30 {
		w.wait(w.append("s", added{1}), v)
	}
	if state := b.Health(t.Context()).Parts[0].State; state != "standby" {
		t.Errorf("the second runner is %s, want standby", state)
	}
	stop()
	w.wait(w.append("s", added{1}), v) // the lease was released, so this does not wait 10 s for its expiry
	if got := rowsOf(w, v)["s"].Events; got != 32 {
		t.Errorf("got %d events, want 32", got)
	}
}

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
	pool := postgrestest.New(t)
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
		for name, sql := range map[string]string{"parked": parkedSQL, "letter": openLetterSQL, "restart": restart.QueuedQueries[0].SQL} {
			checkNoSeqScan(t, w, name, pgsql.Expand(sql, "daybook"), "SET LOCAL enable_seqscan = off; SET LOCAL plan_cache_mode = force_generic_plan", "", small)
		}
		checkNoSeqScan(t, w, "ask", pgsql.Expand(progressSQL, "daybook"), "SET LOCAL plan_cache_mode = force_generic_plan", "", small)
	}
	// These queries are planned with their arguments on each call, so check them on a larger log.
	for range 20 {
		var events []any
		for range 200 {
			events = append(events, added{1})
		}
		w.append("planned", events...)
	}
	for _, st := range []struct{ name, sql, values string }{
		{"head", headSQL, "3999"}, {"lag", lagSQL, "'planned', 1"},
	} {
		checkNoSeqScan(t, w, st.name, pgsql.Expand(st.sql, "daybook"), "SET LOCAL plan_cache_mode = force_custom_plan", st.values,
			[]string{"store", "consumers", "segments", "checkpoints", "parked"})
	}
}

// checkNoSeqScan fails the test if the plan of a statement scans a table that is not listed in may. If values is empty, all
// parameters are NULL.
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

var _ Source = (*postgres.Log)(nil)
