package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// eraseThroughOutage requires that erase waits for the target.
func (s *shop) eraseThroughOutage(erase func() (erasure.Status, error)) {
	s.Helper()
	s.index.Fail(errors.New("cannot store Ada Lovelace"))
	done := make(chan error, 1)
	go func() {
		status, err := erase()
		if strings.Contains(fmt.Sprint(status.Unchecked), `mirror "search"`) {
			err = fmt.Errorf("the target counts as unchecked: %q", status.Unchecked)
		}
		done <- err
	}()
	s.awaitPending()
	s.problem("Lovelace")
	s.index.Fail(nil)
	s.check(<-done)
	for _, table := range []string{"daybook.mirror_marks", "daybook.processes", "pg_stats"} {
		if livetest.QueryValue[bool](s, s.pool, "SELECT EXISTS (SELECT FROM "+table+" t WHERE t::text LIKE '%Lovelace%')") {
			s.Errorf("%s still has the name", table)
		}
	}
}

func TestErasuresAndDeletionsWaitForTheTarget(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint("inline=", inline), func(t *testing.T) {
			s := newShop(t)
			s.cfg.Tenants = true
			view := books(1)
			view.Inline = inline
			s.check(s.build(view, s.mirror(view)).Migrate(s.ctx))
			s.pool = livetest.RuntimeRole(t, s.pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
			s.app = s.build(view, s.mirror(view))
			livetest.Start(t, func(ctx context.Context) error { return s.app.Run(ctx) })
			acme, other := s.of("acme"), s.of("other")
			for _, tenant := range []*shop{acme, other} {
				s.check(s.app.Tenants().Add(s.ctx, tenant.tenant))
				tenant.send("a", Write{Author: "ada", Name: "Ada Lovelace", Title: "Notes"})
				tenant.check(s.mirror(view).WaitFor(tenant.ctx, s.pool, tenant.write("b", "Tides")))
				tenant.converge(view, 2)
			}

			s.eraseThroughOutage(func() (erasure.Status, error) {
				return s.app.DeleteStream(acme.ctx, eventstore.StreamID{Category: "book", ID: "b"}, "test", "request")
			})
			acme.wantEqual(view, 1)
			s.check(s.app.Tenants().Suspend(s.ctx, "acme", "test", "unpaid"))
			s.eraseThroughOutage(func() (erasure.Status, error) { return s.app.Forget(acme.ctx, "ada", "test", "request") })
			if row := s.index.Rows("acme")["a"]; row != (book{Name: privacy.ErasedFor("ada"), Title: "Notes", Editions: 1}) {
				t.Errorf("after the erasure, the target has %+v", row)
			}
			s.eraseThroughOutage(func() (erasure.Status, error) { return s.app.Tenants().Delete(s.ctx, "acme", "test", "left") })
			if rows := s.index.Rows("acme"); len(rows) > 0 {
				t.Errorf("after the tenant's deletion, the target has %v", rows)
			}
			other.wantEqual(view, 2)
		})
	}
}

func TestPersonalKeyOutlastsNoErasure(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	view := books(1)
	view.Folds = []projection.Fold[string, book]{projection.On(func(e projection.Event[Written]) string { return "by " + e.Payload.Name }, fold[Written])}
	m := s.start(view)
	s.send("a", Write{Author: "ada", Name: "Ada Lovelace"})
	s.converge(view, 1)
	s.index.Fail(errDown)
	s.check(m.Resend(s.ctx, s.pool))
	livetest.Eventually(t, "the key is marked", func() bool { return s.marks() > 0 })
	livetest.Exec(t, s.pool, "ANALYZE daybook.mirror_marks")
	s.eraseThroughOutage(func() (erasure.Status, error) { return s.app.Forget(s.ctx, "ada", "test", "request") })
	s.wantEqual(view, 1)
}

func TestFailingTenantDelaysNoOther(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.cfg.Tenants = true
	s.index.Before(rejectBadTitles)
	m := s.start(books(1))
	s.check(errors.Join(s.app.Tenants().Add(s.ctx, "acme"), s.app.Tenants().Add(s.ctx, "other")))
	livetest.Exec(t, s.pool, `INSERT INTO readmodels.books_v1
SELECT tenant, n, '', title, 1 FROM (VALUES ('acme', 'bad'), ('other', 'Tides')) t(tenant, title), generate_series(1, 2000) n`)
	s.check(m.Resend(s.ctx, s.pool))
	other := s.of("other")
	s.check(m.WaitFor(other.ctx, s.pool, other.send("a", Write{Author: "ada", Name: "Ada"})))
	_, err := s.app.Forget(other.ctx, "ada", "test", "request")
	s.check(err)
	other.wantEqual(books(1), 2001)

	acme := s.of("acme")
	acme.wantStale(m, acme.write("a", "bad"))
	s.check(m.WaitFor(acme.ctx, s.pool, acme.write("b", "Tides")))
	if rows := s.index.Rows("acme"); len(rows) != 1 {
		t.Errorf("the target has %v, want the tenant's one good row", rows)
	}
}

func TestMoveDeletesNothingInTheTarget(t *testing.T) {
	testscale.Long(t)
	s := newShop(t).of("acme")
	pools := map[string]*pgxpool.Pool{"s1": s.pool, "s2": pgtest.New(t, pgtest.WithShortCaches()), "s3": pgtest.New(t, pgtest.WithShortCaches())}
	m := s.mirror(books(1))
	shards := daybook.NewShards(pools, s.cfg, func(app *daybook.App) {
		registerBooks(app)
		app.Project(books(1))
		if app.Shard() != "s3" {
			app.Mirror(m)
		}
	})
	t.Cleanup(shards.Close)
	s.check(shards.Migrate(t.Context()))
	s.check(shards.Add(t.Context(), "acme", "s1"))
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	s.app = shards.Apps()["s1"]
	for _, id := range []string{"a", "b", "c"} {
		s.write(id, "Tides")
	}
	s.converge(books(1), 3)
	apptest.WantError(t, shards.Move(s.ctx, "acme", "s3"), `lacks the mirror "search"`)

	// Only the source knows of this deletion.
	s.index.Fail(errDown)
	s.send("c", Withdraw{})
	moved := make(chan error, 1)
	startMove := func() {
		go func() { moved <- shards.Move(s.ctx, "acme", "s2") }()
		livetest.Until(t, pools["s1"], "the move waits for the mirror", `SELECT EXISTS (SELECT FROM daybook.placements p WHERE target = 's2' AND p::text LIKE '%mirror ""search%')`)
		s.write("a", "the tenant is served")
	}
	startMove()
	s.check(m.Resend(s.ctx, pools["s2"]))
	s.check(shards.Move(s.ctx, "acme", "s1")) // cancels the move
	if err := <-moved; err == nil {
		t.Fatal("the move has ended during the outage")
	}
	startMove()
	s.index.Fail(nil)
	s.check(<-moved)

	s.check(shards.WaitIdle(s.ctx))
	if s.marks() > 0 {
		t.Errorf("the source keeps %d keys", s.marks())
	}
	s.app, s.pool = shards.Apps()["s2"], pools["s2"]
	s.check(m.WaitFor(s.ctx, s.pool, s.write("b", "moved")))
	s.wantEqual(books(1), 2)
	if n := s.index.Deletions(); n != 1 {
		t.Errorf("the target has lost %d rows, want only the withdrawn one", n)
	}
}
