package e2e_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

func TestStateViewEqualsLoad(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, tenant := range []string{"", "acme"} {
		t.Run("tenant="+tenant, func(t *testing.T) {
			t.Parallel()
			views := []projection.View[string, crate]{
				crateStates,
				{Name: "inline_crates", Version: 1, Inline: true, Folds: crateStates.Folds},
				{Name: "segmented_crates", Version: 1, Segments: 2, Folds: crateStates.Folds},
			}
			var crates, pallets *aggregate.Repository[crate, any]
			var log livetest.LogBuffer
			app := daybooktest.Start(t, daybook.Config{Tenants: tenant != "", Logger: log.Logger()}, func(app *daybook.App) {
				crates = daybook.Aggregate(app, crateType)
				pallets = daybook.Aggregate(app, palletType)
				app.Project(views[0], views[1], views[2])
			})
			ctx := t.Context()
			if tenant != "" {
				ctx = apptest.AddTenant(t, app.App, tenant)
				decideEach(apptest.AddTenant(t, app.App, "other"), t, crates, "1", cratePacked{"glue"})
			}
			wantRows := func(ids ...string) {
				t.Helper()
				app.Settle(t)
				for _, v := range views {
					wantLoadedRows(ctx, t, app.Pool, v, crates, ids...)
				}
			}
			decideEach(ctx, t, crates, "1", crateAddressed{"ada", "ada@example.com"}, crateScan, crateScan)
			decideEach(ctx, t, pallets, "1", cratePacked{"plank"})
			appendFormerCrateEvents(ctx, t, app.App, crateType.Stream("2").InTenant(tenant))
			decideEach(ctx, t, crates, "2", crateCarried{map[string]int{"nail": 2, "bolt": 1}}, cratePacked{"nail"}, crateSealed{})
			wantRows("1", "2")
			wantFindingIDs(t, app.App)

			ops := admin.New(app.Pool, "")
			for _, v := range views[:2] {
				livetest.Exec(t, app.Pool, "UPDATE readmodels."+v.Name+"_v1 SET email = '' WHERE id = 'ada'")
				used, err := ops.RebuildScope(t.Context(), v.Name, admin.Scope{Stream: "crate-1", Tenant: tenant})
				if err != nil || used.Stream == "" {
					t.Errorf("%s rebuilt %v (error %v), want one stream", v.Name, used, err)
				}
			}
			if report, err := ops.Verify(t.Context(), crateStates.Name, nil); err != nil || report.Different != 0 {
				t.Errorf("the verification found %+v (error %v)", report, err)
			}
			livetest.Check(t, ops.Rebuild(t.Context(), views[2].Name))
			livetest.Check(t, ops.Wait(t.Context(), views[2].Name, nil))
			wantRows("1", "2")

			_, err := app.DeleteStream(ctx, crateType.Stream("2"), "test", "scrapped")
			livetest.Check(t, err)
			wantRows("1")
			_, err = app.Forget(ctx, "ada", "test", "requested")
			livetest.Check(t, err)
			wantRows("1")
			if row, err := crateStates.Get(ctx, app.Pool, "1"); err != nil || row.Email != privacy.ErasedFor("ada") || len(row.Scans) != 1 {
				t.Errorf("the row is %+v (error %v), want one scan and no address", row, err)
			}
			if strings.Contains(log.String(), "merges") {
				t.Errorf("the log reports merged aggregates:\n%s", log.String())
			}
		})
	}
}

func TestStateViewIsQueriedByTime(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	view := projection.View[string, crate]{Name: "crates", Version: 1, Folds: projection.StateOf(aggregate.Define("crate", crate.evolve, crateScans))}
	want := crate{}.evolve(crateScan)
	projectiontest.For(t, pool, view).Given("crate-1", crateScan).Given("crate-2", crateScan).Then(map[string]crate{"1": want, "2": want})

	q := projection.Query{Where: map[string]any{"seen": crateScan.At}, OrderBy: []string{"first_seen"}, Limit: 1}
	for _, key := range []string{"1", "2"} {
		page, err := view.Find(t.Context(), pool, q)
		if err != nil || !reflect.DeepEqual(page.Rows, []projection.Row[string, crate]{{Key: key, State: want}}) {
			t.Fatalf("the page is %+v (error %v), want crate %s", page, err, key)
		}
		q.After = page.Next
	}
	_, err := view.Find(t.Context(), pool, projection.Query{OrderBy: []string{"seen$ns"}})
	apptest.WantError(t, err, "is not a column")
}

// lossyCrate records in its last three fields what Evolve has seen of the first three.
type lossyCrate struct {
	Local      time.Time
	Price      decimaltest.Decimal
	Label      []byte
	Hour       int
	Scale      int32
	Unlabelled bool
}

func (c lossyCrate) evolve(event any) lossyCrate {
	return lossyCrate{
		Local: event.(crateScanned).At.In(time.FixedZone("east", 3600)), Price: decimaltest.New(150, -2),
		Hour: c.Local.Hour(), Scale: c.Price.Exponent(), Unlabelled: c.Label == nil,
	}
}

func TestStateViewEqualsLoadAlthoughRowsLoseDetails(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	typ := aggregate.Define("crate", lossyCrate.evolve, crateScans)
	counter := aggregate.Define("crate", func(n int, _ any) int { return n + 1 }, crateScans)
	pool := pgtest.New(t, pgtest.WithShortCaches())
	var crates *aggregate.Repository[lossyCrate, any]
	register := func(app *daybook.App) {
		crates = daybook.Aggregate(app, typ)
		app.Project(
			projection.View[string, int]{Name: "gone", Version: 1, Folds: projection.StateOf(counter), Gone: func(n int) bool { return n == 1 }},
			projection.View[string, lossyCrate]{Name: "lossy", Version: 1, Inline: true, Folds: projection.StateOf(typ)})
	}
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, register))
	ctx := apptest.AddTenant(t, app, "acme")
	decideEach(ctx, t, crates, "1", crateScan) // another form of the same values is no difference
	decideEach(ctx, t, crates, "2", crateScan, crateScan)
	livetest.Check(t, apptest.WaitIdle(t, app))

	wantFindingIDs(t, app)
	const rows = "SELECT (SELECT string_agg(key || '=' || value, ' ') FROM readmodels.gone_v1) || ' ' || scale || ' ' || unlabelled FROM readmodels.lossy_v1 WHERE key = '2'"
	if got := livetest.QueryValue[string](t, pool, rows); got != "2=2 -2 true" {
		t.Errorf("the rows are %s, want the second event to have seen the whole state", got)
	}
	for _, view := range []string{"gone", "lossy"} {
		if report, err := admin.New(pool, "").Verify(t.Context(), view, nil); err != nil || report.Different > 0 {
			t.Errorf("the differences of %s are %v (error %v)", view, report.Differences, err)
		}
	}
	wantProblems(t.Context(), t, apptest.NewWithTenants(t, pool, register)) // deploying the same code changes no row
}

func TestStateViewFollowsChangesOfItsAggregate(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var crates *aggregate.Repository[int, any]
	release := func(step int, events *eventstore.Catalog) func(*daybook.App) {
		typ := aggregate.Define("crate", func(n int, _ any) int { return n + step }, events)
		return func(app *daybook.App) {
			crates = daybook.Aggregate(app, typ)
			app.Project(projection.View[string, int]{Name: "counts", Version: 1, Folds: projection.StateOf(typ)})
		}
	}
	more := eventstore.Join(crateScans, eventstore.NewCatalog(cratePackedType))
	const rows = "SELECT value FROM readmodels.counts"

	t.Run("production", func(t *testing.T) {
		pool := pgtest.New(t)
		deploy := func(events *eventstore.Catalog, event any) {
			app := apptest.Start(t, apptest.New(t, pool, release(1, events)))
			defer app.Close()
			decideEach(t.Context(), t, crates, "1", event)
			livetest.Check(t, apptest.WaitIdle(t, app))
		}
		deploy(crateScans, crateScan)
		deploy(more, cratePacked{"nail"})
		if got := livetest.QueryValue[int](t, pool, rows); got != 2 {
			t.Errorf("the row counts %d events, want 2 with that of the new type", got)
		}
		wantProblems(t.Context(), t, apptest.New(t, pool, release(10, more)), "rows-change:counts")
		apptest.Start(t, apptest.New(t, pool, release(10, more))) // this executable has started before
		livetest.Until(t, pool, "the workers rebuild the view", "SELECT value = 20 FROM readmodels.counts")
	})
	t.Run("development", func(t *testing.T) {
		w := newWorkbench(t)
		w.restart(release(1, crateScans))
		decideEach(t.Context(), t, crates, "1", crateScan)
		livetest.Check(t, apptest.WaitIdle(t, w.app))
		w.restart(release(10, more))
		w.want(rows, "10")
		w.wantNoProblem()
	})
}
