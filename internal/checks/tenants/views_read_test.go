package tenants

import (
	"context"
	"errors"
	"iter"
	"maps"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

type viewsView = projection.View[string, apptest.Order]

func viewsDefine(name string, change func(*viewsView)) viewsView {
	v := apptest.StatusView(name)
	change(&v)
	return v
}

func viewsSend(t *testing.T, ctx context.Context, app *daybook.App, id string, command any) eventstore.Token {
	t.Helper()
	reply, err := app.Send(ctx, id, command)
	livetest.Check(t, err)
	return reply.Token
}

func viewsWantRows(t *testing.T, ctx context.Context, db projection.Querier, v viewsView, want map[string]int64, opts ...projection.ReadOption) {
	t.Helper()
	got := map[string]int64{}
	for row, err := range v.All(ctx, db, opts...) {
		livetest.Check(t, err)
		got[row.Key] += row.State.Cents
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s has %v, want %v", v.Name, got, want)
	}
	if n, err := v.Count(ctx, db, projection.Query{}, opts...); err != nil || n != int64(len(want)) {
		t.Errorf("%s counts %d rows, %v; want %d", v.Name, n, err, len(want))
	}
	var sum, wantSum int64
	for _, cents := range want {
		wantSum += cents
	}
	all := projection.Query{Where: map[string]any{"cents": projection.Range{Min: 0}}}
	if err := v.Sum(ctx, db, all, "cents", &sum, opts...); err != nil || sum != wantSum {
		t.Errorf("%s sums %d cents, %v; want %d", v.Name, sum, err, wantSum)
	}
}

// viewsWantRefused checks that every kind of read fails with want.
func viewsWantRefused(t *testing.T, ctx context.Context, pool *pgxpool.Pool, v viewsView, want error) {
	t.Helper()
	_, err := v.Get(ctx, pool, "none")
	wantIs(t, err, want)
	wantIs(t, pgx.BeginTxFunc(ctx, pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}, func(tx pgx.Tx) error {
		_, err := v.Get(ctx, tx, "42")
		return err
	}), want)
	for _, where := range []map[string]any{nil, {"cents": projection.In[int64]()}, {"cents": projection.Range{Min: 9, Max: 1}}} {
		_, err = v.Find(ctx, pool, projection.Query{Where: where})
		wantIs(t, err, want)
		_, err = v.Count(ctx, pool, projection.Query{Where: where})
		wantIs(t, err, want)
		wantIs(t, v.Sum(ctx, pool, projection.Query{Where: where}, "cents", new(int64)), want)
	}
	err = nil
	for _, err = range v.All(ctx, pool) {
	}
	wantIs(t, err, want)
	err = nil
	for _, err = range v.Watch(ctx, pool, "42") { // must end by itself
	}
	wantIs(t, err, want)
}

func TestViewsSeparateTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	async := viewsDefine("async", func(v *viewsView) { v.Indexes, v.Segments = [][]string{{"-cents"}}, 2 })
	inline := viewsDefine("inline", func(v *viewsView) { v.Inline = true })
	global := viewsDefine("global", func(v *viewsView) { v.Global = true })
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(async, inline, global)
	}
	pool := newDatabase(t)
	app := apptest.Start(t, apptest.NewWithTenants(t, pool, register))
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	viewsSend(t, acme, app, "42", apptest.Place{Cents: 100})
	viewsSend(t, acme, app, "43", apptest.Place{Cents: 300})
	token := viewsSend(t, globex, app, "42", apptest.Place{Cents: 200})
	livetest.Check(t, apptest.WaitIdle(t, app))

	t.Run("equal keys", func(t *testing.T) {
		for _, v := range []viewsView{async, inline} {
			viewsWantRows(t, acme, pool, v, map[string]int64{"42": 100, "43": 300})
			viewsWantRows(t, globex, pool, v, map[string]int64{"42": 200}, projection.AtLeast(token))
			if got, err := v.Get(globex, pool, "42"); err != nil || got.Cents != 200 {
				t.Errorf("%s has %+v, %v, want 200 cents", v.Name, got, err)
			}
			_, err := v.Get(globex, pool, "43", projection.AtLeast(token))
			wantIs(t, err, projection.ErrNotFound)
		}
		viewsWantRows(t, t.Context(), pool, global, map[string]int64{"acme/42": 100, "acme/43": 300, "globex/42": 200})
	})
	t.Run("pages", func(t *testing.T) {
		var got []int64
		q := projection.Query{Where: map[string]any{"cents": projection.Range{Min: 1}}, OrderBy: []string{"status", "-cents"}, Limit: 1}
		for more := true; more; more = q.After != "" {
			page, err := async.Find(acme, pool, q)
			livetest.Check(t, err)
			got, q.After = append(got, page.Rows[0].State.Cents), page.Next
		}
		if !slices.Equal(got, []int64{300, 100}) {
			t.Errorf("got %v, want 300 and 100", got)
		}
	})
	t.Run("indexes and segments", func(t *testing.T) {
		if got := livetest.QueryColumn[bool](t, pool, `SELECT indexdef LIKE '%btree (tenant, %' FROM pg_indexes WHERE tablename = 'async_v1'`); !slices.Equal(got, []bool{true, true}) {
			t.Errorf("got %v, want two indexes that start with tenant", got)
		}
		if got := livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.segments WHERE consumer = 'async'`); got != 2 {
			t.Errorf("the view has %d segments, want 2", got)
		}
	})
	t.Run("replay", func(t *testing.T) {
		rows, err := async.Replay(app.Store().ReadAll(globex, eventstore.Position{}, eventstore.Filter{}))
		if err != nil || len(rows) != 1 || rows["42"].Cents != 200 {
			t.Errorf("got %v, %v, want 200 cents for 42", rows, err)
		}
		_, err = async.Replay(app.Store().ReadAll(daybook.AllTenants(t.Context()), eventstore.Position{}, eventstore.Filter{}))
		apptest.WantError(t, err, "several tenants")
	})
	t.Run("own column", func(t *testing.T) {
		type row struct{ Tenant string }
		v := projection.View[string, row]{Name: "own", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, row]{
			projection.On(projection.ByStream, func(r row, _ projection.Event[apptest.Placed]) row { return r }),
		}}
		apptest.WantError(t, projector.Install(t.Context(), pool, v), "row.Tenant", "set Global")
		v.Global = true
		livetest.Check(t, projector.Install(t.Context(), pool, v))
		_, err := v.Get(t.Context(), pool, "42", projection.Lenient())
		wantIs(t, err, projection.ErrNotFound)
	})
	t.Run("missing and unknown tenants", func(t *testing.T) {
		for name, want := range map[string]error{"": eventstore.ErrNoTenant, "initech": eventstore.ErrUnknownTenant, "a\x00": eventstore.ErrUnknownTenant} {
			viewsWantRefused(t, daybook.WithTenant(acme, name), pool, async, want)
		}
	})
	t.Run("the same view without tenants", func(t *testing.T) {
		plain := newDatabase(t)
		app := apptest.New(t, plain, register)
		livetest.Check(t, app.Migrate(t.Context()))
		viewsSend(t, acme, app, "42", apptest.Place{Cents: 7})
		for _, grants := range []string{"", viewsReaderGrants} {
			reader := viewsRole(t, plain, viewsSQLGrants+grants)
			for _, ctx := range []context.Context{t.Context(), globex} {
				viewsWantRows(t, ctx, reader, inline, map[string]int64{"42": 7})
				for got, err := range inline.Watch(ctx, reader, "42") {
					if err != nil || got.Cents != 7 {
						t.Errorf("watched %+v, %v, want 7 cents", got, err)
					}
					break
				}
			}
		}
	})
	t.Run("suspension", func(t *testing.T) {
		watch := func(ctx context.Context, cents int64) func() (apptest.Order, error, bool) {
			next, stop := iter.Pull2(async.Watch(ctx, pool, "42"))
			t.Cleanup(stop)
			if got, err, _ := next(); err != nil || got.Cents != cents {
				t.Fatalf("watched %+v, %v, want %d cents", got, err, cents)
			}
			return next
		}
		nextAcme, nextGlobex := watch(acme, 100), watch(globex, 200)
		livetest.Check(t, app.Tenants().Suspend(acme, "acme", "ops", "unpaid"))
		_, err, _ := nextAcme()
		if _, _, more := nextAcme(); more || !errors.Is(err, eventstore.ErrTenantSuspended) {
			t.Errorf("got %v, and the watch continues: %t; want it to end with the suspension", err, more)
		}
		viewsWantRefused(t, acme, pool, inline, eventstore.ErrTenantSuspended)
		viewsSend(t, globex, app, "42", apptest.Pay{})
		if got, err, _ := nextGlobex(); err != nil || got.Status != "paid" {
			t.Errorf("watched %+v, %v, want a paid order", got, err)
		}
	})
}
