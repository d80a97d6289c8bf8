package boundaries

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTagsAreReadByKeyWhateverTheStatistics(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	livetest.Exec(t, pool, `ALTER TABLE daybook.event_tags SET (autovacuum_enabled = off)`)
	livetest.Check(t, put(t, s, "first", slices.Repeat([]any{Blocked{[]string{"hall"}}}, 500)...))
	livetest.Exec(t, pool, `ANALYZE daybook.event_tags`) // finds a single key
	livetest.Check(t, put(t, s, "ada", Named{"ada"}))
	for range 3 {
		readBoundary(t, s, rooms, "hall")
	}
	const others = 300
	for _, mode := range []string{"force_custom_plan", "force_generic_plan"} {
		livetest.Check(t, put(t, s, "other", slices.Repeat([]any{Cleaned{"attic"}}, others)...))
		tx := begin(t, pool)
		livetest.Exec(t, tx, "SET LOCAL plan_cache_mode = "+mode)
		ctx := callertx.FromPgx(tx).Bind(t.Context())
		const visitedSQL = `SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class WHERE starts_with(relname, 'event_tags')`
		visited := livetest.QueryValue[int64](t, tx, visitedSQL)
		wantFew := func(what string, err error) {
			t.Helper()
			before := visited
			visited = livetest.QueryValue[int64](t, tx, visitedSQL)
			if err != nil || visited-before > 20 {
				t.Errorf("%s: %s visited %d tags with the error %v, want at most 20", mode, what, visited-before, err)
			}
		}
		_, err := book(ctx, s, "hall", "bob", nil)
		wantFew("a cached boundary", err)
		_, err = book(ctx, s, "cellar", "bob", nil)
		wantFew("a new boundary", err)
		_, err = s.Append(ctx, write(t, "ada", Named{"ada"}))
		wantFew("a unique key", err)
		livetest.Check(t, tx.Rollback(t.Context()))
	}
}
