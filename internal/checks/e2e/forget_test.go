package e2e_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
)

// Lookup is a command whose result contains personal data without a privacy tag.
type Lookup Enrolled

// registerWelcome adds a saga that gets stuck because its last command is refused. The refusal quotes the email
// address.
func registerWelcome(app cardApp) {
	daybook.Handle(app.App, "card.lookup", func(ctx context.Context, _ string, c Lookup) (bus.Reply, error) {
		commands.Progress(ctx, 0.5, "looking up "+c.Email)
		_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			w.SetResult([]byte(c.Email))
			return nil
		})
		return bus.Reply{Result: c.Email}, err
	}, bus.CallsOut())
	app.Sagas(saga.Define(saga.Process[Enrolled]{
		Name: "welcome", Version: 1, Events: cardEvents,
		Start: saga.StartOn(func(e saga.Event[Enrolled]) Enrolled { return e.Payload }),
		Steps: []saga.Step[Enrolled]{
			{Name: "lookup", Do: saga.Send(func(s Enrolled) (string, Lookup) { return "desk", Lookup(s) }), Pivot: true},
			{Name: "greet", Do: saga.Send(func(s Enrolled) (string, Greet) { return "desk", Greet(s) })},
		},
	}))
}

func TestForgetEmptiesRetiredViewsWithRuntimeGrants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	views := func(version int) []projection.Definition {
		return []projection.Definition{cardView("async", version, false), cardView("inline", version, true)}
	}
	for version := 1; version <= 2; version++ {
		app := fx.start(fx.newApp(views(version)...))
		fx.enrol(app, "ann", "bob")
		livetest.Check(t, app.WaitIdle(fx.longContext()))
		app.Close()
	}
	const active = "async_v2.email inline_v2.email stream_snapshots.data"
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", active+" async_v1.email inline_v1.email")

	restricted := fx
	restricted.pool = livetest.RuntimeRole(t, fx.pool, "daybook",
		"GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA readmodels")
	app := restricted.newApp(views(2)...)
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	fx.forget(app, "ann")
	stop()
	dump := fx.runPGClient("pg_dump")
	fx.wantEmailIn(dump, "ann", "")
	fx.wantEmailIn(dump, "bob", active)

	for _, name := range []string{"async", "inline"} {
		livetest.Check(t, admin.New(fx.pool, "").Rollback(t.Context(), name))
	}
	livetest.Check(t, fx.start(fx.newApp(views(1)...)).WaitIdle(fx.longContext()))
	got := livetest.QueryColumn[string](t, fx.pool, "SELECT email || visits FROM (TABLE readmodels.async_v1 UNION ALL TABLE readmodels.inline_v1) v ORDER BY key")
	if want := fmt.Sprintf("[%[1]s2 %[1]s2 %[2]s2 %[2]s2]", privacy.ErasedFor("ann"), emailOf("bob")); fmt.Sprint(got) != want {
		t.Errorf("after a rollback: %v, want %s", got, want)
	}
}

func TestForgetReportsPendingStepsAndResumes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.start(fx.newApp(mailingList("list", false, false)))
	fx.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	open, err := fx.pool.Begin(t.Context())
	livetest.Check(t, err)
	defer open.Rollback(t.Context())
	livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: "ann", Actor: "first", Reason: "test"}))
	fx.awaitPending(fmt.Sprint(open.Conn().PgConn().PID()))
	livetest.Check(t, open.Rollback(t.Context()))

	status, err := app.Forget(fx.longContext(), "ann", "second", "test")
	if !errors.Is(err, erasure.ErrPending) || !strings.Contains(err.Error(), "deploy it with Projection.OnForget") || status.Actor != "first" {
		t.Fatalf("got %+v, %v, want ErrPending for the first request, with advice to add OnForget", status, err)
	}
	app.Close()
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", "list.email")

	var fixed atomic.Bool
	list := mailingList("list", false, true)
	erase := list.OnForget
	list.OnForget = func(ctx context.Context, tx pgx.Tx, subject string) error {
		if !fixed.Load() {
			return errors.New("cannot remove " + emailOf(subject))
		}
		return erase(ctx, tx, subject)
	}
	fx.start(fx.newApp(list))
	fx.awaitPending("OnForget, which failed: cannot remove")
	fixed.Store(true)
	fx.awaitErasures()
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", "")
}

func TestForgetRepeatsARebuildThatBeganBeforeIt(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, view := newPrivacyFixture(t), cardView("async", 1, false)
	app := fx.start(fx.newApp(view))
	fx.enrol(app, "ann")
	livetest.Check(t, app.WaitIdle(fx.longContext()))
	app.Close()
	livetest.Check(t, admin.New(fx.pool, "").Rebuild(t.Context(), "async"))
	livetest.Exec(t, fx.pool, "UPDATE daybook.projection_versions SET intent = 'manual' WHERE version = -1") // keeps the rebuild from replacing the live table
	app = fx.start(fx.newApp(view))
	livetest.Until(t, fx.pool, "the shadow table has the address", `SELECT count(*) = 1 FROM readmodels."async_v1$next"`)
	livetest.Check(t, app.Erasures().Start(t.Context(), erasure.Request{Subject: "ann", Actor: "support", Reason: "test"}))
	fx.awaitPending("is rebuilding")
	livetest.Check(t, admin.New(fx.pool, "").Switch(t.Context(), "async", 0))
	fx.awaitErasures()
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", "")
}

func TestErasuresAreReappliedAfterARestore(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, view, backup := newPrivacyFixture(t), cardView("inline", 1, true), filepath.Join(t.TempDir(), "backup")
	app := fx.start(fx.newApp(view))
	fx.enrol(app, "ann", "bob")
	fx.runPGClient("pg_dump", "--format=custom", "--file="+backup)
	original := fx.forget(app, "ann")
	var list bytes.Buffer
	livetest.Check(t, app.Erasures().Export(t.Context(), &list))
	app.Close()

	fx.pool = pgtest.Empty(t)
	fx.runPGClient("pg_restore", backup)
	_, err := pgstore.SetEpoch(t.Context(), fx.pool, "daybook", pgstore.EpochNew)
	livetest.Check(t, err)
	if added, err := erasing.New(fx.pool, "").Import(t.Context(), &list); added != 1 || err != nil {
		t.Fatalf("imported %d: %v", added, err)
	}
	app = fx.start(fx.newApp(view))
	fx.wantCard(app, "ann", Card{privacy.ErasedFor("ann"), 1})
	fx.awaitErasures()
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", "")
	fx.wantCard(app, "bob", Card{emailOf("bob"), 1})
	if again := fx.forget(app, "ann"); again.Request != original.Request {
		t.Errorf("audit record %+v, want %+v", again.Request, original.Request)
	}
}

// These error texts exist only briefly in normal operation, so the test writes them with SQL.
func TestForgetRedactsTransientErrorTexts(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newPrivacyFixture(t)
	app := fx.newApp(apptest.OrderStatus)
	registerWelcome(app)
	fx.enrol(fx.start(app), "ann")
	livetest.Until(t, fx.pool, "the saga is stuck", "SELECT count(*) = 1 FROM daybook.sagas WHERE stuck <> ''")
	app.Close()
	for _, sql := range []string{
		"UPDATE daybook.consumers SET state = 'stopped', reason = $1",
		"UPDATE daybook.projection_versions SET problem = 'blocked: ' || $1",
		"INSERT INTO daybook.projection_checks (id, consumer, version, repair_key, report, ended_at) VALUES (gen_random_uuid(), 'order_status', 1, $1, to_jsonb($1::text), now())",
		`WITH p AS (INSERT INTO daybook.saga_plans (plan, saga, action, arguments, actor, reason, selection, state, items)
		            VALUES (gen_random_uuid(), 'welcome', 'answer', convert_to($1, 'UTF8'), 'a', 'r', 's', 'done', 1) RETURNING plan)
		 INSERT INTO daybook.saga_plan_items (plan, item, key, run, state, result) SELECT plan, 1, 'of-ann', 1, 'refused', $1 FROM p`,
		"INSERT INTO daybook.timers (queue, name, due_at, visible_at, error) VALUES ('saga:welcome', '6:of-ann:1:greet', now(), now(), $1)",
		"INSERT INTO daybook.schedule_firings (job, tenant, slot, state, failures, error) VALUES ('mail', '', now(), 'failed', 1, $1)",
	} {
		livetest.Exec(t, fx.pool, sql, emailOf("ann"))
	}
	for _, padding := range []int{0, 100, 1000, 70_000} { // the lengths cover each MessagePack string format
		reply, err := eventstore.Msgpack.Marshal(map[string]string{"code": "c", "reason": strings.Repeat("x", padding) + emailOf("ann"), "state": "s"})
		livetest.Check(t, err)
		livetest.Exec(t, fx.pool, "INSERT INTO daybook.saga_inputs (saga, key, run, kind, body) VALUES ('welcome', 'of-ann', 1, 'reply', $1)", reply)
	}
	fx.forget(app, "ann")
	fx.wantEmailIn(fx.runPGClient("pg_dump"), "ann", "")
	for _, body := range livetest.QueryColumn[[]byte](t, fx.pool, "SELECT body FROM daybook.saga_inputs") {
		var reply map[string]string
		if err := eventstore.Msgpack.Unmarshal(body, &reply); err != nil || fmt.Sprint(reply) != "map[code:c reason:[erased] state:s]" {
			t.Errorf("redacted reply %.40q: %v", reply, err)
		}
	}
}
