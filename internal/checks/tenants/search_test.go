package tenants

import (
	"context"
	"fmt"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type meterLabel struct {
	Label  string
	Serial uint64
}

func meterLabels(version int, search ...string) projection.View[string, meterLabel] {
	label := func(_ meterLabel, e projection.Event[meterRead]) meterLabel {
		return meterLabel{Label: fmt.Sprint("Zähler ", e.Payload.N)}
	}
	return projection.View[string, meterLabel]{
		Name: "labels", Version: version, CompatibleWith: version - 1, Events: meterEvents, Search: search,
		Folds: []projection.Fold[string, meterLabel]{projection.On(projection.ByStream, label)},
	}
}

func TestSearchStaysWithinItsTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		pool := ownerRole(t, newDatabase(t))
		labels := meterLabels(1, "key", "label")
		labels.Inline = inline
		app := apptest.Start(t, confinedApp(t, pool, labels))
		acme := apptest.AddTenant(t, app, "acme")
		viewsSend(t, acme, app, "cellar", meterRead{meterStart, 1})
		viewsSend(t, apptest.AddTenant(t, app, "globex"), app, "cellar", meterRead{meterStart, 2})
		livetest.Check(t, apptest.WaitIdle(t, app))
		livetest.Exec(t, pool, "UPDATE readmodels.labels_v1 SET label = 'damaged'")
		rebuildProjection(t, pool, "labels")
		if report, err := admin.New(pool, "").Verify(t.Context(), "labels", nil); err != nil || report.Different != 0 {
			t.Errorf("got %+v, %v, want no difference", report, err)
		}
		if _, err := labels.Find(t.Context(), pool, projection.Query{Search: "?"}); err == nil {
			t.Error("a search without a tenant succeeds")
		}

		tx, err := pool.Begin(t.Context())
		livetest.Check(t, err)
		defer tx.Rollback(t.Context())
		livetest.Exec(t, tx, `INSERT INTO readmodels.labels_v1 SELECT 'acme', 'k' || g, 'filler', 0 FROM generate_series(1, 10000) g;
ANALYZE readmodels.labels_v1`)
		const readSQL = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace"
		for text, want := range map[string]int{"zahler cell": 1, "2": 0, "acme": 0, "damaged": 0, "filler": 10000} {
			q := projection.Query{Search: text, Limit: 20}
			before := livetest.QueryValue[int](t, tx, readSQL)
			page, err := labels.Find(acme, tx, q)
			livetest.Check(t, err)
			if read := livetest.QueryValue[int](t, tx, readSQL) - before; read > 250 {
				t.Errorf("Inline %t: the page of %q reads %d rows", inline, text, read)
			}
			total, err := labels.Count(acme, tx, q)
			if err != nil || int(total) != want || len(page.Rows) != min(want, q.Limit) {
				t.Errorf("Inline %t: %q finds %d of %d rows, %v, want %d", inline, text, len(page.Rows), total, err, want)
			}
		}
		livetest.Check(t, tx.Rollback(t.Context()))
	}
}

func TestSearchDoesNotWeakenRowSecurity(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := newDatabase(t)
	deploy := func(view projection.Definition) *daybook.App {
		app := confinedApp(t, pool, view)
		livetest.Check(t, app.Migrate(t.Context()))
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		livetest.Check(t, apptest.WaitIdle(t, app))
		return app
	}
	app := deploy(meterLabels(1))
	for _, tenant := range []string{"acme", "globex"} {
		viewsSend(t, apptest.AddTenant(t, app, tenant), app, "cellar", meterRead{meterStart, 1})
	}
	app = deploy(meterLabels(2, "label"))
	rebuildProjection(t, pool, "labels")
	wantFindings(t, app)

	role := livetest.RuntimeRole(t, pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT ON ALL TABLES IN SCHEMA readmodels")
	conn, err := role.Acquire(t.Context())
	livetest.Check(t, err)
	defer conn.Release()
	wantRows := func(setting string, want int) {
		t.Helper()
		livetest.Exec(t, conn, "SELECT set_config('daybook.tenant', $1, false)", setting)
		if got := livetest.QueryValue[int](t, conn, "SELECT count(*) FROM readmodels.labels"); got != want {
			t.Errorf("the prepared statement sees %d rows, want %d", got, want)
		}
	}
	wantRows("*", 2)
	wantRows("acme", 1)

	numeric := meterLabels(3, "label")
	numeric.Indexes = [][]string{{"serial"}}
	wantFindings(t, deploy(numeric))
	wantRows("*", 2)
	wantRows("acme", 1)
}
