package projection

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// beforeTableRead is a Querier that calls the function then before each query of a table.
type beforeTableRead struct {
	Querier
	table string
	then  func()
}

func (q beforeTableRead) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if strings.Contains(sql, q.table) {
		q.then()
	}
	return q.Querier.Query(ctx, sql, args...)
}

// An erasure empties a retired version, which then replays the log. A read that has just chosen that version must
// return neither its empty table nor its half-built rows.
func TestReadAvoidsAVersionThatIsEmptiedMeanwhile(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := sameColumns(1), sameColumns(2)
	reads := map[string]func(Querier, ...ReadOption) (sumOnly, error){
		"Get": func(db Querier, opts ...ReadOption) (sumOnly, error) { return v1.Get(t.Context(), db, "a", opts...) },
		"Find": func(db Querier, opts ...ReadOption) (state sumOnly, _ error) {
			page, err := v1.Find(t.Context(), db, Query{}, opts...)
			for _, row := range page.Rows {
				state.Sum += row.State.Sum
			}
			return state, err
		},
		"Sum": func(db Querier, opts ...ReadOption) (state sumOnly, _ error) {
			err := v1.Sum(t.Context(), db, Query{}, "sum", &state.Sum, opts...)
			return state, err
		},
		"All": func(db Querier, opts ...ReadOption) (sumOnly, error) {
			for row, err := range v1.All(t.Context(), db, opts...) {
				return row.State, err
			}
			return sumOnly{}, nil
		},
	}
	w := newFixture(t, v1)
	token := w.append("a", added{1}, added{2})
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
	w.install(v2)
	livetest.Check(t, w.runner(Config{}, v2).catchUp(t.Context(), token))
	for name, read := range reads {
		for _, replay := range []string{"", "INSERT INTO readmodels.read_v1 VALUES ('a', 100)"} {
			for _, opts := range [][]ReadOption{nil, {AtLeast(token)}} {
				// The retired version has caught up, so it serves the read.
				w.exec("UPDATE daybook.segments SET floor = (SELECT max(floor) FROM daybook.segments) WHERE version = 1")
				emptied := false
				got, err := read(beforeTableRead{w.pool, `"read_v1"`, sync.OnceFunc(func() { emptyFirstVersion(w, replay); emptied = true })}, opts...)
				if want := (sumOnly{200}); err != nil || got != want || !emptied {
					t.Errorf("%s with %d options after %q: got %+v, %v, emptied %t; want %+v after emptying", name, len(opts), replay, got, err, emptied, want)
				}
			}
		}
	}
}

// A read has chosen the active version. Before it reads the table, a switch retires that version and an erasure empties it.
func TestReadAvoidsAnActiveVersionThatIsEmptiedMeanwhile(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := sameColumns(1), sameColumns(2)
	for _, withToken := range []bool{false, true} {
		w := newFixture(t, v1)
		token := w.append("a", added{1}, added{2})
		livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
		db := beforeTableRead{w.pool, `"read_v1"`, sync.OnceFunc(func() {
			w.install(v2)
			livetest.Check(t, w.runner(Config{}, v2).catchUp(t.Context(), token))
			emptyFirstVersion(w, "")
		})}
		var rows []Row[string, sumOnly]
		if withToken {
			state, err := v1.Get(t.Context(), db, "a", AtLeast(token))
			livetest.Check(t, err)
			rows = append(rows, Row[string, sumOnly]{"a", state})
		} else {
			page, err := v1.Find(t.Context(), db, Query{})
			livetest.Check(t, err)
			rows = page.Rows
		}
		if len(rows) != 1 || rows[0].State != (sumOnly{200}) {
			t.Errorf("with token %t: got %+v, want the row of version 2", withToken, rows)
		}
	}
}

// withinBatch is a pool that calls the function then after the first statement of a batch.
type withinBatch struct {
	*pgxpool.Pool
	then func()
}

func (p withinBatch) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if err := p.Pool.SendBatch(ctx, &pgx.Batch{QueuedQueries: b.QueuedQueries[:1]}).Close(); err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	p.then()
	return p.Pool.SendBatch(ctx, &pgx.Batch{QueuedQueries: b.QueuedQueries[1:]})
}

// Get and Watch check the version and read its table in one round trip, but each statement has its own snapshot.
func TestReadAvoidsAVersionThatIsEmptiedWithinItsRoundTrip(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := sameColumns(1), sameColumns(2)
	for _, replay := range []string{"", "INSERT INTO readmodels.read_v1 VALUES ('a', 100)"} {
		w := newFixture(t, v1)
		token := w.append("a", added{1}, added{2})
		livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
		db := withinBatch{w.pool, sync.OnceFunc(func() {
			w.install(v2)
			livetest.Check(t, w.runner(Config{}, v2).catchUp(t.Context(), token))
			emptyFirstVersion(w, replay)
		})}
		if got, err := v1.Get(t.Context(), db, "a"); err != nil || got != (sumOnly{200}) {
			t.Errorf("after %q: got %+v, %v; want the row of version 2", replay, got, err)
		}
	}
}

// emptyFirstVersion empties version 1 of the view "read" as an erasure does, and then runs the SQL replay.
func emptyFirstVersion(w *fixture, replay string) {
	t := w.t
	livetest.Check(t, pgx.BeginFunc(t.Context(), w.pool, func(tx pgx.Tx) error {
		builds, err := versions.List(t.Context(), tx, "daybook")
		livetest.Check(t, err)
		retired, _ := versions.Find(builds, 1)
		_, err = tx.Exec(t.Context(), "DELETE FROM readmodels.read_v1;"+replay)
		livetest.Check(t, err)
		return versions.Restart(t.Context(), tx, retired, retired.Types)
	}))
}
