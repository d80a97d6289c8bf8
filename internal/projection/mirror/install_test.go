package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

func TestTargetFollowsRebuildsSwitchesAndRollbacks(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, inline := range []bool{false, true} {
		t.Run(fmt.Sprint("inline=", inline), func(t *testing.T) {
			s := newShop(t)
			operator := admin.New(s.pool, "")
			first, second := books(1, "new"), books(2, "old")
			first.Inline = inline
			second.Inline = inline
			s.start(first)
			old := s.app
			for _, title := range []string{"old", "new", "both"} {
				s.write(title, title)
			}
			s.converge(first, 2)

			livetest.Exec(t, s.pool, "UPDATE readmodels.books_v1 SET title = 'damaged'")
			s.converge(first, 2)
			s.check(operator.Rebuild(s.ctx, "books"))
			s.converge(first, 2)
			if got := s.index.Rows("")["old"].Title; got != "old" {
				t.Errorf("after the rebuild, the title is %q", got)
			}

			m := s.start(second)
			s.converge(second, 2)
			s.check(operator.Rollback(s.ctx, "books"))
			s.check(operator.Wait(s.ctx, "books", nil))
			s.check(m.WaitFor(s.ctx, s.pool, s.write("later", "both"))) // the older process sends it
			s.wantEqual(first, 3)

			s.index.Fail(errDown)
			s.check(operator.Switch(s.ctx, "books", 2))
			s.check(operator.Wait(s.ctx, "books", nil))
			old.Close()
			livetest.Eventually(t, "version 1 is dropped", func() bool { return operator.Drop(s.ctx, "books", 1) == nil })
			s.write("last", "both")
			s.index.Fail(nil)
			s.converge(second, 4)
		})
	}
}

func byLength(version int) projection.View[int, book] {
	return projection.View[int, book]{Name: "books", Version: version, Events: events, Folds: []projection.Fold[int, book]{
		projection.On(func(e projection.Event[Written]) int { return len(e.Payload.Title) }, fold[Written]),
	}}
}

func TestMigrateRefusesWhatAMirrorCannotFollow(t *testing.T) {
	s := newShop(t)
	s.check(s.build(books(1)).Migrate(s.ctx))
	apptest.WantError(t, s.build(books(1), s.mirror(books(1))).Run(s.ctx), `mirror "search"`, "App.Migrate")
	apptest.WantError(t, s.mirror(books(1)).Resend(s.ctx, s.pool), "not installed")
	s.check(s.build(books(1), s.mirror(books(1))).Migrate(s.ctx))

	other := books(1)
	other.Name = "titles"
	both := s.build(books(1), s.mirror(books(1)), s.mirror(other))
	both.Project(other)
	handlers := projection.Projection{Name: "books", Version: 2, ForeignTables: true, Effects: projection.FromBeginning, Events: events, Handlers: []projection.Handler{
		projection.Handle(func(context.Context, pgx.Tx, projection.Event[Withdrawn]) error { return nil }),
	}}
	for want, app := range map[string]*daybook.App{
		"from (key text) to (key bigint)":  s.build(byLength(2)),
		"is no View":                       s.build(handlers),
		`the views "books" and "titles"`:   s.build(other, s.mirror(other)),
		"give each mirror its own name":    both,
		"registered twice":                 s.build(books(1), s.mirror(books(1)), s.mirror(books(1))),
		"pass it to App.Project":           s.build(books(1), s.mirror(books(2))),
		"argument 1 is nil":                s.build(books(1), nil),
		"its function is nil":              s.build(books(1), projection.NewMirror("search", books(1), nil)),
		`"it's": want 1 to 48 of a-z, 0-9`: s.build(books(1), projection.NewMirror("it's", books(1), s.index.Apply)),
	} {
		apptest.WantError(t, app.Migrate(s.ctx), want)
	}
	apptest.WantError(t, projector.Install(s.ctx, s.pool, byLength(2)), `mirror "search"`, "daybook retire search")
	if n := livetest.QueryValue[int](t, s.pool, "SELECT count(*) FROM daybook.projection_versions"); n != 1 {
		t.Errorf("the refused releases have left %d versions", n-1)
	}
	operator := admin.New(s.pool, "")
	s.check(operator.Pause(s.ctx, "books", 1))
	apptest.WantError(t, operator.Drop(s.ctx, "books", 1), "daybook retire search")

	other.Global = true
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"s1": s.pool}, s.cfg, func(app *daybook.App) {
		app.Project(other)
		app.Mirror(s.mirror(other))
	})
	defer shards.Close()
	apptest.WantError(t, shards.Migrate(s.ctx), "is Global")
}

func TestRemovedMirrorIsReportedUntilItIsRetired(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	ref := mirror.Ref{Store: "daybook", Name: "search"}
	s.start(books(1))
	s.send("a", Write{Author: "ada", Name: "Ada"})
	s.converge(books(1), 1)
	livetest.Until(t, s.pool, "the process reports", `SELECT EXISTS (SELECT FROM daybook.processes WHERE workers @> '[{"kind": "mirror"}]')`)
	if _, err := ref.Remove(s.ctx, s.pool); !errors.Is(err, mirror.ErrRunning) {
		t.Fatalf("retiring a running mirror returned %v", err)
	}
	s.app.Close()

	s.app = apptest.Start(t, s.build(books(1)))
	s.check(s.app.Erasures().Start(s.ctx, erasure.Request{Subject: "ada", Actor: "test", Reason: "request"}))
	s.awaitPending()
	s.problem("No process sends", "daybook retire search")
	_, err := ref.Remove(s.ctx, livetest.RuntimeRole(t, s.pool, "daybook"))
	s.check(err)
	s.write("b", "Tides")
	s.check(apptest.WaitIdle(t, s.app))
	if status, err := s.app.Forget(s.ctx, "ada", "test", "request"); err != nil || !strings.Contains(fmt.Sprint(status.Unchecked), `mirror "search" was retired`) {
		t.Errorf("the erasure lists %q as unchecked (error %v), want the target", status.Unchecked, err)
	}
	if used, err := mirror.InUse(s.ctx, s.pool, "daybook"); used || err != nil || s.marks() > 0 {
		t.Errorf("the retired mirror is in use: %v, with %d marks (error %v)", used, s.marks(), err)
	}
}

func TestRecreatedTableGetsItsTriggersAndACopy(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.start(books(1))
	s.write("a", "Tides")
	s.converge(books(1), 1)
	for i, damage := range []string{"DROP TABLE readmodels.books_v1 CASCADE", "ALTER TABLE readmodels.books_v1 DISABLE TRIGGER USER"} {
		s.app.Close()
		livetest.Exec(t, s.pool, damage)
		s.problem("critical", "triggers", "App.Migrate")
		s.index.Clear()
		s.start(books(1))
		s.converge(books(1), i+1)
		s.write(strconv.Itoa(i), "Tides")
		s.converge(books(1), i+2)
	}
}

func TestTargetFollowsEditsInDevelopment(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.check(development.Mark(s.ctx, s.pool))
	edit := func() {
		s.app.Close()
		livetest.Exec(t, s.pool, `UPDATE daybook.shapes SET record = jsonb_set(record, '{0,build}', '"earlier"') WHERE scope = 'development'`)
	}
	s.start(books(1))
	s.write("a", "old")
	s.write("b", "new")
	s.converge(books(1), 2)
	for i, view := range []bookView{books(1, "old"), books(1, "new"), books(2, "old")} {
		edit()
		s.start(view)
		s.converge(view, i+1)
		s.write(strconv.Itoa(i), "Tides")
		s.converge(view, i+2)
	}

	edit()
	var target mirrortest.Target[int, book]
	apptest.WantError(t, s.build(byLength(2), projection.NewMirror("search", byLength(2), target.Apply)).Migrate(s.ctx), "the key of")
	edit()
	s.app = apptest.Start(t, s.build(byLength(2), projection.NewMirror("lengths", byLength(2), target.Apply)))
	s.check(apptest.WaitIdle(t, s.app))
	if views, err := mirror.Views(s.ctx, s.pool, "daybook"); len(views) != 1 || len(target.Rows("")) != 2 {
		t.Errorf("the mirrors are %v (error %v), and the new target has %v", views, err, target.Rows(""))
	}
}

// Version 1 is older than the mirror.
func TestRollbackToAnotherKeyIsRefused(t *testing.T) {
	testscale.Long(t)
	s := newShop(t)
	s.check(s.build(byLength(1)).Migrate(s.ctx))
	s.check(apptest.WaitIdle(t, apptest.Start(t, s.build(books(2)))))
	s.start(books(2))
	apptest.WantError(t, admin.New(s.pool, "").Rollback(s.ctx, "books"), `mirror "search"`, "(key bigint)")
}
