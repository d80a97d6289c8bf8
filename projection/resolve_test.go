package projection

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// successor is a later version of counts("read") whose rows are made by state.
func successor[S any](version int, state func(n int64) S) View[string, S] {
	return View[string, S]{
		Name: "read", Version: version, Events: testEvents,
		Folds: []Fold[string, S]{On(ByStream, func(_ S, e Event[added]) S { return state(e.Payload.N) })},
	}
}

type (
	sumOnly   struct{ Sum int64 }
	newColumn struct{ Sum, Extra int64 }
)

func sameColumns(version int) View[string, sumOnly] {
	return successor(version, func(n int64) sumOnly { return sumOnly{100 * n} })
}

func moreColumns(version int) View[string, newColumn] {
	return successor(version, func(n int64) newColumn { return newColumn{100 * n, 1} })
}

func wantRow[S comparable](t *testing.T, db Querier, v View[string, S], want S, opts ...ReadOption) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if got, err := v.Get(ctx, db, "a", opts...); err != nil || got != want {
		t.Errorf("Get: %+v, %v, want %+v", got, err, want)
	}
	if page, err := v.Find(ctx, db, Query{}, opts...); err != nil || len(page.Rows) == 0 || page.Rows[0].State != want {
		t.Errorf("Find: %+v, %v, want %+v", page, err, want)
	}
	if n, err := v.Count(ctx, db, Query{Where: map[string]any{"key": "a"}}, opts...); err != nil || n != 1 {
		t.Errorf("Count: %d, %v, want 1", n, err)
	}
}

func wantRebuilding[S any](t *testing.T, db Querier, v View[string, S], opts ...ReadOption) {
	t.Helper()
	_, get := v.Get(t.Context(), db, "a", opts...)
	_, find := v.Find(t.Context(), db, Query{}, opts...)
	var all error
	for _, all = range v.All(t.Context(), db, opts...) {
	}
	for _, err := range []error{get, find, all} {
		if e := mustBe[*RebuildingError](t, err); e.Version != v.Version || e.Active != 1 || !errors.Is(err, eventstore.ErrBusy) {
			t.Errorf("got %+v, want the reader's version, active version 1 and a match with ErrBusy", *e)
		}
	}
}

// queryOnly hides a pool's other methods.
type queryOnly struct{ Querier }

func TestReadersGetOnlyCompleteVersions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2, v3 := counts("read"), sameColumns(2), moreColumns(3)
	v2.Schema = "elsewhere"
	w := newFixture(t)
	token := w.append("a", added{1})
	w.install(v1)
	tx, err := w.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	readers := []Querier{w.pool, tx, queryOnly{w.pool}}
	for _, db := range readers {
		wantRebuilding(t, db, v1)
		if _, err := v1.Get(t.Context(), db, "a", Lenient()); !errors.Is(err, ErrNotFound) {
			t.Errorf("lenient read: got %v, want ErrNotFound", err)
		}
	}
	w.start(w.runner(Config{}, v1))
	w.wait(token, v1)
	w.install(v2, v3)
	for _, db := range readers {
		wantRow(t, db, v1, count{1, 1, 1})
		wantRow(t, db, v2, sumOnly{1})
		wantRebuilding(t, db, v3)
		wantRebuilding(t, db, v3, Lenient())
		_, err := v3.Count(t.Context(), db, Query{})
		mustBe[*RebuildingError](t, err)
	}
	wantRow(t, w.pool, v2, sumOnly{301}, AtLeast(w.append("a", added{300})))

	narrow := successor(4, func(int64) (s struct{ Sum int8 }) { return s })
	w.install(narrow)
	wantRebuilding(t, w.pool, narrow)
	_, err = sameColumns(5).Get(t.Context(), w.pool, "a")
	mustBe[*NotInstalledError](t, err)
}

// afterTwoPolls is a Querier that calls the function then when a waiter has polled twice without success.
type afterTwoPolls struct {
	Querier
	then func()
}

func (p afterTwoPolls) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if sql == pgsql.Expand(waitHeadSQL, "") {
		p.then()
	}
	return p.Querier.Query(ctx, sql, args...)
}

func TestTokenWaitsThroughTheSwitch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2, v3 := counts("read"), sameColumns(2), moreColumns(3)
	w := newFixture(t, v1)
	w.append("b", added{1})
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), w.append("a", added{1})))
	first, err := v1.Find(t.Context(), w.pool, Query{Limit: 1})
	livetest.Check(t, err)

	// The old version is stopped, which must not fail a wait for its successor.
	w.exec("UPDATE daybook.consumers SET state = 'stopped'")
	w.install(v2)
	token := w.append("a", added{2})
	wantRow(t, afterTwoPolls{w.pool, func() { w.start(w.runner(Config{}, v2)) }}, v2, sumOnly{200}, AtLeast(token))
	if page, err := v2.Find(t.Context(), w.pool, Query{After: first.Next}); err != nil || len(page.Rows) != 1 || page.Rows[0].Key != "b" {
		t.Errorf("with the old version's cursor: got %+v, %v; want row b", page, err)
	}

	w.install(v3)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err = v3.Get(ctx, afterTwoPolls{w.pool, cancel}, "a", AtLeast(token))
	mustBe[*StaleError](t, err)
	mustBe[*RebuildingError](t, err)
	wantRow(t, afterTwoPolls{w.pool, func() { w.start(w.runner(Config{}, v3)) }}, v3, newColumn{200, 1}, AtLeast(token))
	wantRow(t, w.pool, v2, sumOnly{300}, AtLeast(w.append("a", added{3})))
}

func TestWaiterAwaitsTheSuccessorOfAnIdleVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := counts("read"), sameColumns(2)
	w := newFixture(t, v1)
	token := w.append("a", added{1})
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
	w.install(v2)
	wantRow(t, w.pool, v2, sumOnly{1}, AtLeast(token))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	db := afterTwoPolls{w.pool, func() { w.start(w.runner(Config{}, v2)) }}
	livetest.Check(t, NewWaiter(db, WaiterConfig{}).WaitFor(ctx, token, v2))
	wantRow(t, w.pool, v2, sumOnly{100})
}

func TestReaderOfADroppedVersion(t *testing.T) {
	t.Parallel()
	active := moreColumns(2)
	w := newFixture(t, active)
	w.start(w.runner(Config{}, active))
	wantRow(t, w.pool, sameColumns(1), sumOnly{100}, AtLeast(w.append("a", added{1})))
	wantRow(t, w.pool, sameColumns(1), sumOnly{100})
	_, err := counts("read").Get(t.Context(), w.pool, "a")
	mustBe[*NotInstalledError](t, err)
}

func TestReaderNeedsNoStorePrivileges(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := counts("read"), sameColumns(2)
	w := newFixture(t)
	token := w.append("a", added{1})
	w.install(v1, v2)
	pool := livetest.RuntimeRole(t, w.pool, "", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT ON ALL TABLES IN SCHEMA readmodels")
	w.exec("REVOKE USAGE ON SCHEMA daybook FROM " + pgsql.Quote(pool.Config().ConnConfig.User))
	wantRebuilding(t, pool, v1)
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		wantRow(t, tx, v1, count{1, 1, 1})
		wantRebuilding(t, tx, v2)
		return nil
	}))
	livetest.Check(t, w.runner(Config{}, v2).catchUp(t.Context(), token))
	wantRow(t, pool, v2, sumOnly{100})
}

func TestServingVersion(t *testing.T) {
	t.Parallel()
	const columns = "key text key, a bigint, b text null"
	type build = versions.Build
	for name, c := range map[string]struct {
		change func(own, active *build)
		want   int // 0: none
	}{
		"retired and behind":    {func(_, _ *build) {}, 2},
		"retired and caught up": {func(o, _ *build) { o.Checkpoint = 9 }, 1},
		"retired and live":      {func(o, _ *build) { o.Live = true }, 1},
		"live but paused":       {func(o, _ *build) { o.Live, o.State = true, "paused" }, 2},
		"live but returning":    {func(o, _ *build) { o.Live, o.Complete = true, false }, 2},
		"awaits the switch":     {func(o, _ *build) { o.Live, o.Role = true, versions.Building }, 2},
		"chosen by CatchUp":     {func(o, _ *build) { o.Target, o.Role = -1, versions.Building }, 1},
		"CatchUp, replaced":     {func(o, _ *build) { o.Target = -1 }, 2},
		"active incomplete":     {func(_, a *build) { a.Complete = false }, 0},
		"now nullable":          {func(o, _ *build) { o.Fingerprint = "key text key, a bigint null" }, 2},
		"now required":          {func(o, _ *build) { o.Fingerprint = "key text key, b text" }, 0},
		"other type":            {func(o, _ *build) { o.Fingerprint = "key text key, a text" }, 0},
		"shorter key":           {func(_, a *build) { a.Fingerprint = "day text key, " + columns }, 0},
		"inline, drained":       {func(o, _ *build) { o.Kind, o.UsesQueue = registry.Inline, true }, 1},
		"inline, queued":        {func(o, _ *build) { o.Kind, o.UsesQueue, o.HasPending = registry.Inline, true, true }, 2},
		"handler":               {func(o, _ *build) { o.Fingerprint = versions.Handlers }, 1},
		"handler, same table":   {func(o, a *build) { o.Fingerprint, o.Tables, a.Tables = versions.Handlers, []string{"t"}, []string{"t"} }, 2},
		"handler, new table":    {func(o, _ *build) { o.Fingerprint, o.Tables = versions.Handlers, []string{"t"} }, 0},
		"caught up, but a tenant may be behind": {func(o, a *build) {
			o.Checkpoint = 9
			o.Fingerprint = control.PerTenantView + columns
			a.Fingerprint = o.Fingerprint
		}, 2},
	} {
		own := build{Role: versions.Retired, State: "running", Fingerprint: columns, Complete: true}
		active := own
		own.Version, active.Version, active.Role, active.Checkpoint = 1, 2, versions.Active, 9
		c.change(&own, &active)
		if got, ok := versions.Serving([]build{own, active}, 1); ok != (c.want > 0) || ok && got.Version != c.want {
			t.Errorf("%s: version %d, %t, want %d", name, got.Version, ok, c.want)
		}
	}
}

func TestCodeReadsOnlyACompatibleVersion(t *testing.T) {
	t.Parallel()
	v1, v2, v3 := sameColumns(1), successor(2, func(n int64) sumOnly { return sumOnly{n} }), sameColumns(3)
	v2.CompatibleWith, v3.CompatibleWith = NoVersion, 1
	w := newFixture(t, v1)
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), w.append("a", added{5})))
	w.install(v2, v3)
	wantRebuilding(t, w.pool, v2)
	wantRow(t, w.pool, v3, sumOnly{500})

	livetest.Check(t, w.runner(Config{}, v2).catchUp(t.Context(), w.append("a", added{7})))
	wantRow(t, w.pool, v2, sumOnly{7})
	w.exec("UPDATE daybook.projection_versions SET seen_until = '-infinity'")
	for _, v := range []View[string, sumOnly]{v1, v3} {
		_, err := v.Get(t.Context(), w.pool, "a")
		mustBe[*RebuildingError](t, err)
	}
}
