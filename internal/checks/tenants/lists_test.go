package tenants

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type meterTags struct{ Tags []string }

func taggedMeters(version int) projection.View[string, meterTags] {
	tag := func(_ meterTags, e projection.Event[meterRead]) meterTags {
		return meterTags{[]string{"meter", fmt.Sprint("read ", e.Payload.N)}}
	}
	return projection.View[string, meterTags]{
		Name: "tagged", Version: version, CompatibleWith: version - 1, Events: meterEvents, Indexes: [][]string{{"tags[]"}},
		Folds: []projection.Fold[string, meterTags]{projection.On(projection.ByStream, tag)},
	}
}

func TestContainsStaysWithinItsTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := ownerRole(t, newDatabase(t))
	tagged := taggedMeters(1)
	app := confinedApp(t, pool, tagged)
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	acme := apptest.AddTenant(t, app, "acme")
	viewsSend(t, acme, app, "cellar", meterRead{meterStart, 1})
	viewsSend(t, apptest.AddTenant(t, app, "globex"), app, "cellar", meterRead{meterStart, 2})
	livetest.Check(t, apptest.WaitIdle(t, app))
	rebuildProjection(t, pool, "tagged")
	wantFindings(t, app)

	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	livetest.Exec(t, tx, `INSERT INTO readmodels.tagged_v1 SELECT 'acme', 'k' || g, '["filler"]' FROM generate_series(1, 10000) g;
ANALYZE readmodels.tagged_v1`)
	const readSQL = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace"
	for tag, want := range map[string]int{"meter": 1, "read 1": 1, "read 2": 0, "filler": 10000} {
		q := projection.Query{Where: map[string]any{"tags": projection.Contains(tag)}, Limit: 20}
		before := livetest.QueryValue[int](t, tx, readSQL)
		page, err := tagged.Find(acme, tx, q)
		livetest.Check(t, err)
		if read := livetest.QueryValue[int](t, tx, readSQL) - before; read > 250 {
			t.Errorf("the page of %q reads %d rows", tag, read)
		}
		total, err := tagged.Count(acme, tx, q)
		if err != nil || int(total) != want || len(page.Rows) != min(want, q.Limit) {
			t.Errorf("%q finds %d of %d rows, %v, want %d", tag, len(page.Rows), total, err, want)
		}
	}
	livetest.Check(t, tx.Rollback(t.Context()))
}

// The index keeps the hash of a removed element, which could confirm a guess.
func TestAnErasureReplacesTheIndexOfAList(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	database := newDatabase(t)
	super := pgtest.Superuser(t, database)
	addresses := projection.View[string, []string]{
		Name: "addresses", Version: 1, Indexes: [][]string{{"value[]"}},
		Folds: projection.OnAll(deletionType, func(list []string, e projection.Event[deletionJoined]) []string {
			return append(list, e.Payload.Email)
		}),
	}
	app := apptest.Start(t, searchedApp(t, ownerRole(t, database), newKeyset(t), addresses))
	acme := apptest.AddTenant(t, app, "acme")
	joinAll(t, acme, app, "ada", "grace")
	const filesSQL = "SELECT relfilenode::bigint FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace AND reloptions = '{fastupdate=off}'"
	interruptReindex(t, super, "addresses_v1")
	before := livetest.QueryColumn[int64](t, super, filesSQL)
	if status, err := app.Forget(acme, "ada", "test", "test"); err != nil || len(status.Unchecked) > 0 {
		t.Fatalf("got %+v, %v, want nothing unchecked", status, err)
	}
	if after := livetest.QueryColumn[int64](t, super, filesSQL); len(before) != 2 || len(after) != 1 || slices.Contains(before, after[0]) {
		t.Errorf("the index and its copy had the files %d, and now have %d, want one new file", before, after)
	}
}
