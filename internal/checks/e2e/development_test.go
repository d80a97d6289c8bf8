package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// workbench starts one edit of a program after another on a development database. TestTenEdits in cmd/daybook really
// compiles them.
type workbench struct {
	t    *testing.T
	pool *pgxpool.Pool
	cfg  daybook.Config
	log  livetest.LogBuffer
	app  *daybook.App
}

func newWorkbench(t *testing.T) *workbench {
	w := &workbench{t: t, pool: pgtest.New(t, pgtest.WithShortCaches())}
	w.cfg = daybook.Config{MaxConns: 8, Logger: w.log.Logger()}
	livetest.Check(t, development.Mark(t.Context(), w.pool))
	return w
}

// build stops the running App, and returns one that the database takes for a new build.
func (w *workbench) build(register ...func(*daybook.App)) *daybook.App {
	if w.app != nil {
		w.app.Close()
	}
	livetest.Exec(w.t, w.pool, `UPDATE daybook.shapes SET record = jsonb_set(record, '{0,build}', '"earlier"') WHERE scope = 'development'`)
	w.app = daybook.New(w.pool, w.cfg)
	w.t.Cleanup(w.app.Close)
	for _, r := range register {
		r(w.app)
	}
	return w.app
}

func (w *workbench) restart(register ...func(*daybook.App)) *daybook.App {
	w.t.Helper()
	return apptest.Start(w.t, w.build(register...))
}

func (w *workbench) place(ids ...string) {
	w.t.Helper()
	for _, id := range ids {
		apptest.PlaceOrder(w.t, w.app, id)
	}
	livetest.Check(w.t, apptest.WaitIdle(w.t, w.app))
}

// want compares the rows of a query of one column.
func (w *workbench) want(sql, want string) {
	w.t.Helper()
	if got := livetest.QueryValue[string](w.t, w.pool, "SELECT coalesce(string_agg(v::text, ' ' ORDER BY v), '') FROM ("+sql+") q(v)"); got != want {
		w.t.Errorf("%s: got %q, want %q", sql, got, want)
	}
}

// wantNoProblem requires that nothing needs attention, and that there is no finding.
func (w *workbench) wantNoProblem() {
	w.t.Helper()
	findings, err := w.app.Findings(w.t.Context())
	livetest.Check(w.t, err)
	reading, err := new(overview.Monitor).Read(w.t.Context(), w.pool, "daybook")
	livetest.Check(w.t, err)
	if len(findings) > 0 || len(reading.AllAttention()) > 0 {
		w.t.Errorf("the findings are %v, and the problems %v", findings, reading.AllAttention())
	}
}

func projecting(projections ...projection.Definition) func(*daybook.App) {
	return func(app *daybook.App) { app.Project(projections...) }
}

func running(definitions ...saga.Definition) func(*daybook.App) {
	return func(app *daybook.App) { app.Sagas(definitions...) }
}

// orderRows has a row for each order, which row computes from its amount.
func orderRows[S any](version int, inline bool, row func(cents int64) S) projection.View[string, S] {
	return projection.View[string, S]{Name: "amounts", Version: version, CompatibleWith: version - 1, Inline: inline, Events: apptest.Events, Folds: []projection.Fold[string, S]{
		projection.On(projection.ByStream, func(_ S, e projection.Event[apptest.Placed]) S { return row(e.Payload.Cents) }),
	}}
}

type (
	inCents struct{ Amount int64 }
	inWords struct {
		Amount int64
		Words  string
	}
)

func timesView(version int, inline bool, factor int64) projection.View[string, inCents] {
	return orderRows(version, inline, func(cents int64) inCents { return inCents{factor * cents} })
}

func TestDevelopmentRebuildsViewsWithoutAVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	w.restart(withOrders, projecting(timesView(1, false, 1)))
	w.place("1", "2")
	livetest.Exec(t, w.pool, `
CREATE VIEW report AS SELECT key, amount FROM readmodels.amounts;
CREATE INDEX ON readmodels.amounts_v1 (amount);
GRANT SELECT ON readmodels.amounts_v1 TO PUBLIC`)

	segmented := timesView(1, false, 7)
	segmented.Segments = 2
	for i, edit := range []struct {
		view   projection.Definition
		amount int
	}{
		{timesView(1, false, 2), 1000},
		{orderRows(1, false, func(cents int64) inWords { return inWords{3 * cents, "some"} }), 1500},
		{timesView(4, false, 4), 2000},
		{timesView(1, true, 5), 2500},
		{timesView(1, true, 6), 3000},
		{segmented, 3500},
	} {
		livetest.Check(t, w.build(withOrders, projecting(edit.view)).Migrate(t.Context()))
		w.want("SELECT count(*) || ' of ' || amount FROM report GROUP BY amount", fmt.Sprint(i+2, " of ", edit.amount)) // before any worker runs
		apptest.Start(t, w.app)
		w.place(fmt.Sprint(i + 3))
		w.want("SELECT count(*) || ' of ' || amount FROM report GROUP BY amount", fmt.Sprint(i+3, " of ", edit.amount))
		w.want("SELECT tablename FROM pg_tables WHERE schemaname = 'readmodels'", fmt.Sprint("amounts_v", edit.view.ConsumerRef().Version))
	}
	w.want("SELECT count(*) FROM pg_indexes WHERE schemaname = 'readmodels' AND indexdef LIKE '%(amount)'", "1")
	w.want("SELECT has_table_privilege('public', 'readmodels.amounts_v1', 'SELECT')", "true")
	w.wantNoProblem()

	t.Log("the same build is not rebuilt")
	table := livetest.QueryValue[string](t, w.pool, "SELECT 'readmodels.amounts_v1'::regclass::oid::text")
	livetest.Check(t, w.app.Migrate(t.Context()))
	w.want("SELECT 'readmodels.amounts_v1'::regclass::oid", table)

	t.Log("a fold that fails on history leaves the rows as they were")
	broken := orderRows(1, false, func(int64) inCents { panic("not yet") })
	apptest.WantError(t, w.build(withOrders, projecting(broken)).Migrate(t.Context()), `rebuild "amounts"`, `stream "order-1"`, "not yet")
	w.want("SELECT sum(amount) FROM report", "28000")

	t.Log("a view that is gone stays while the team's own view needs it")
	w.restart(withOrders)
	w.want("SELECT state FROM daybook.consumers WHERE consumer = 'amounts'", "paused")
	livetest.Exec(t, w.pool, "DROP VIEW report")
	w.restart(withOrders)
	w.want("SELECT relname FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace", "")
	w.wantNoProblem()

	t.Log("without the mark, the rules of production apply")
	w.restart(withOrders, projecting(timesView(1, false, 1)))
	livetest.Check(t, development.Unmark(t.Context(), w.pool))
	err := w.build(withOrders, projecting(orderRows(1, false, func(int64) inWords { return inWords{} }))).Migrate(t.Context())
	if !errors.As(err, new(*projection.ShapeError)) {
		t.Errorf("got %v, want a ShapeError", err)
	}
}

// noticeHandlers writes a row for each order, and pays it as its effect. It fails for the orders in failing.
func noticeHandlers(name, column, failing string) func(*daybook.App) {
	return func(app *daybook.App) {
		app.Project(projection.Projection{
			Name: name, Version: 1, Effects: projection.FromBeginning, Events: apptest.Events, Tables: []string{"notices"}, Reads: []string{"amounts"},
			Setup: func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, "CREATE TABLE notices (id text PRIMARY KEY, "+column+" bigint)")
				return err
			},
			Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
				if strings.Contains(failing, e.Stream.ID) {
					return bus.Permanent(errors.New("a mistake"))
				}
				if _, err := tx.Exec(ctx, "INSERT INTO notices (id, "+column+") SELECT $1, amount FROM readmodels.amounts LIMIT 1", e.Stream.ID); err != nil {
					return err
				}
				if order, err := aggregate.NewRepository(app.Store(), apptest.OrderType).Load(ctx, e.Stream.ID, aggregate.AtPosition(e.Position)); err != nil || order.State.Cents != 500 {
					return fmt.Errorf("loaded %v: %w", order, err)
				}
				_, err := app.WithTx(tx).Send(ctx, e.Stream.ID, apptest.Pay{}) // outside tx, a retried batch would repeat it
				return err
			})},
		})
	}
}

const paidOrders = "SELECT stream_id FROM daybook.events WHERE type = 'order.paid'"

func TestDevelopmentRepeatsNoEffect(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	amounts := projecting(timesView(1, true, 1))
	w.restart(withOrders, noticeHandlers("notices", "a", "2 3"), amounts)
	for _, id := range []string{"1", "2", "3", "4"} {
		apptest.PlaceOrder(t, w.app, id)
	}
	livetest.Until(t, w.pool, "two orders fail", "SELECT (SELECT count(*) FROM daybook.letters WHERE state = 'parked') = 2 AND (SELECT count(*) FROM readmodels.notices) = 2")
	letters, err := letteradmin.New(w.pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Discard(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "notices", Sequence: "order-3"}), discardBy)
	livetest.Check(t, err)
	apptest.PlaceOrder(t, w.build(withOrders, noticeHandlers("notices", "a", "2 3"), amounts), "5") // no worker sees it

	w.restart(withOrders, noticeHandlers("notices", "b", ""), amounts)
	livetest.Until(t, w.pool, "the dead letter is retried", "SELECT count(b) = 4 FROM readmodels.notices")
	w.want("SELECT id FROM readmodels.notices", "1 2 4 5")
	w.want(paidOrders, "order-1 order-2 order-4 order-5")

	w.restart(withOrders, noticeHandlers("notices", "b", "0"), amounts)
	apptest.PlaceOrder(t, w.app, "0")
	livetest.Until(t, w.pool, "the order fails", "SELECT EXISTS (SELECT FROM daybook.parked)")
	w.restart(withOrders, noticeHandlers("renamed", "b", ""), amounts)
	if !strings.Contains(w.log.String(), `never send anything for those events" name=notices blocked_keys=1`) {
		t.Errorf("the log does not name the abandoned event:\n%s", &w.log)
	}
	w.place("6")
	w.want("SELECT id FROM readmodels.notices", "0 1 2 3 4 5 6")
	w.want(paidOrders, "order-1 order-2 order-4 order-5 order-6")
	w.wantNoProblem()

	t.Log("handlers that write to a table of the application are not run again")
	livetest.Exec(t, w.pool, "CREATE TABLE shared (id text)")
	sharing := projecting(projection.Projection{
		Name: "sharing", Version: 1, Effects: projection.FromBeginning, Events: apptest.Events, Tables: []string{"unused"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "CREATE TABLE unused ()")
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			_, err := tx.Exec(ctx, "INSERT INTO public.shared VALUES ($1)", e.Stream.ID)
			return err
		})},
	})
	for range 2 {
		w.restart(withOrders, noticeHandlers("renamed", "b", ""), amounts, sharing)
		w.place()
		w.want("TABLE shared", "0 1 2 3 4 5 6")
	}
	if !strings.Contains(w.log.String(), `keeps the rows of earlier code" name=sharing`) {
		t.Errorf("the log does not name the projection that was kept:\n%s", &w.log)
	}

	livetest.Exec(t, w.pool, "CREATE TABLE renamed_v1.mine (id int)")
	apptest.WantError(t, w.build(withOrders, noticeHandlers("renamed", "b", ""), amounts).Migrate(t.Context()), "would drop table renamed_v1.mine")
}

func TestDevelopmentRebuildsWindowsAndSubscribers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	livetest.Exec(t, w.pool, "CREATE TABLE fired (n int)")
	channel := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	edit := func(size time.Duration, factor int64) func(*daybook.App) {
		return func(app *daybook.App) {
			app.Publish("orders", channel)
			app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "orders"})
			app.Project(timesView(1, false, factor), window.New(window.Config[int]{
				Name: "counts", Version: 1, Events: apptest.Events, Windows: window.Tumbling(size),
				Folds: []window.Fold[int]{window.On(
					func(e projection.Event[apptest.Placed]) (string, time.Time) {
						return "all", time.Unix(0, 0).Add(time.Duration(len(e.Stream.ID)) * time.Hour)
					},
					func(n int, _ projection.Event[apptest.Placed]) (int, error) { return n + 1, nil })},
				OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
					_, err := tx.Exec(ctx, "INSERT INTO public.fired VALUES ($1)", r.Value)
					return err
				},
			}))
		}
	}
	w.restart(withOrders, edit(time.Hour, 1))
	w.place("a", "bb", "ccc")
	w.want("SELECT n FROM fired", "1 1")
	w.restart(withOrders, edit(2*time.Hour, 2))
	w.place("dddd")
	w.want("SELECT value FROM readmodels.counts", "1 1 2")
	w.want("SELECT n FROM fired", "1 1 2")
	w.want("SELECT amount FROM readmodels.amounts", "1000 1000 1000 1000")
}

func TestDevelopmentRebuildsTenantsAndPersonalData(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type joined struct {
		Person string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	w := newWorkbench(t)
	keyset := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	w.cfg.Tenants = true
	w.cfg.MaxConns = 10
	w.cfg.Privacy.KMS = privacy.LocalKeyset(keyset)
	edit := func(normalize func(string) string) func(*daybook.App) {
		return func(app *daybook.App) {
			key := eventstore.UniqueKey{Name: "email", Normalize: normalize}
			events := eventstore.NewCatalog(eventstore.TypeOf[joined]("person.joined", eventstore.Claims(key, func(e joined) string { return e.Email })))
			people := daybook.Aggregate(app, aggregate.Define("person", func(n int, _ joined) int { return n }, events))
			daybook.Command(app, "person.join", people, func(c joined, _ int) ([]joined, error) { return []joined{c}, nil })
			app.Project(projection.View[string, inWords]{Name: "people", Version: 1, Events: events, Folds: []projection.Fold[string, inWords]{
				projection.On(projection.ByStream, func(_ inWords, e projection.Event[joined]) inWords { return inWords{Words: normalize(e.Payload.Email)} }),
			}})
		}
	}
	app := w.restart(edit(strings.TrimSpace))
	acme, globex := apptest.AddTenant(t, app, "acme"), apptest.AddTenant(t, app, "globex")
	for _, ctx := range []context.Context{acme, globex} {
		_, err := app.Send(ctx, "1", joined{"1", "Ada@example.com"})
		livetest.Check(t, err)
	}
	livetest.Check(t, apptest.WaitIdle(t, app))

	app = w.restart(edit(strings.ToLower))
	w.want("SELECT tenant || ':' || words FROM readmodels.people", "acme:ada@example.com globex:ada@example.com")
	if _, err := app.Send(acme, "2", joined{"2", "ADA@example.com"}); !errors.Is(err, eventstore.ErrTaken) {
		t.Errorf("a claim that the changed key makes a duplicate: got %v, want ErrTaken", err)
	}
	w.want("SELECT daybook.is_confined('readmodels.people')", "true")

	t.Log("an erasure that waits for the view outlasts an edit")
	livetest.Check(t, admin.New(w.pool, "").Pause(t.Context(), "people", 1))
	interrupted, interrupt := context.WithCancel(acme)
	forgotten := make(chan error, 1)
	go func() {
		_, err := app.Forget(interrupted, "1", "support", "request")
		forgotten <- err
	}()
	livetest.Until(t, w.pool, "the view is marked", "SELECT EXISTS (SELECT FROM daybook.projection_erasures)")
	interrupt()
	<-forgotten
	livetest.Check(t, w.build(edit(strings.ToLower)).Migrate(t.Context()))
	w.want("SELECT version FROM daybook.projection_erasures", "1")
	apptest.Start(t, w.app)
	livetest.Until(t, w.pool, "the erasure completes", "SELECT completed_at IS NOT NULL FROM daybook.erasures")
	w.want("SELECT tenant || ':' || words FROM readmodels.people", "acme:"+privacy.ErasedFor("1")+" globex:ada@example.com")

	w.cfg.Tenants = false
	apptest.WantError(t, w.build(edit(strings.ToLower)).Migrate(t.Context()), "the store has tenants", "daybook reset --confirm")
}

func TestDevelopmentRetiresWhatIsGone(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	channel := gochannel.NewGoChannel(gochannel.Config{}, watermill.NopLogger{})
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	everything := func(app *daybook.App) {
		app.Project(timesView(1, true, 1))
		app.EventTable("all_events", 1)
		app.Sagas(apptest.CheckoutSaga("checkout", 1))
		app.Publish("orders", channel)
		app.Inbox(channel, inbox.Config{Name: "stock", Topic: "stock"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 3 1 1 *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error { return nil }})
	}
	unknownTables := projection.Projection{
		Name: "undeclared", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events,
		Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Placed]) error { return nil })},
	}
	inline := unknownTables
	inline.Name = "undeclared_inline"
	inline.Inline = true
	w.restart(withOrders, everything, projecting(unknownTables, inline))
	w.place("1")
	livetest.Until(t, w.pool, "the job is stored", "SELECT EXISTS (SELECT FROM daybook.schedules)")

	t.Log("another program that registers less retires nothing")
	w.app.Close()
	const setProgram = `UPDATE daybook.shapes SET record = jsonb_build_array(jsonb_set(record -> 0, '{program}', to_jsonb($1::text))) WHERE scope = 'development'`
	program := livetest.QueryValue[string](t, w.pool, "SELECT record -> 0 ->> 'program' FROM daybook.shapes WHERE scope = 'development'")
	livetest.Exec(t, w.pool, setProgram, "example.com/service")
	w.cfg.Accept = []string{"events-not-published", "inline-projection-unregistered"}
	livetest.Check(t, w.build(withOrders).Migrate(t.Context()))
	w.cfg.Accept = nil
	w.want("SELECT key FROM readmodels.amounts", "1")
	livetest.Exec(t, w.pool, setProgram, program)

	w.restart(withOrders)
	w.place("2")
	w.want("SELECT job FROM daybook.schedules", "")
	w.want("SELECT consumer || ' ' || state FROM daybook.consumers WHERE consumer LIKE 'undeclared%'", "undeclared paused")
	w.want("SELECT relname FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace", "")
	w.wantNoProblem()

	t.Log("everything returns, and the saga skips what it has missed")
	w.restart(withOrders, everything, projecting(unknownTables))
	w.place("3")
	w.want("SELECT key FROM readmodels.amounts", "1 2 3")
	w.want(paidOrders, "order-1 order-3")
	w.wantNoProblem()

	t.Log("a saga's version can be lowered")
	w.cfg.Lease = time.Second
	w.restart(withOrders, running(apptest.CheckoutSaga("checkout", 2)))
	w.restart(withOrders, running(apptest.CheckoutSaga("checkout", 1)))
	w.place("4")
	w.want(paidOrders, "order-1 order-3 order-4")
}

func TestDevelopmentListsAllMisfits(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		renamed struct{ Amount int64 }
		state   struct{ Order string }
	)
	waiting := func(name string, version int, step string) saga.Definition {
		return saga.Define(saga.Process[state]{
			Name: name, Version: version, Events: apptest.Events,
			Start: saga.StartOn(func(e saga.Event[apptest.Placed]) state { return state{e.Stream.ID} }),
			Steps: []saga.Step[state]{{Name: step, Do: saga.Until(func(state) time.Time { return time.Date(2999, 1, 1, 0, 0, 0, 0, time.UTC) })}},
		})
	}
	notes := func(types ...eventstore.AnyEventType) func(*daybook.App) {
		return func(app *daybook.App) {
			daybook.Aggregate(app, aggregate.Define("note", func(n int, _ any) int { return n }, eventstore.NewCatalog(types...)))
		}
	}
	written, erased := eventstore.TypeOf[inWords]("note.written"), eventstore.TypeOf[inCents]("note.erased")
	w := newWorkbench(t)
	sagas := running(waiting("changed", 1, "wait"), waiting("raised", 1, "wait"), waiting("gone", 1, "wait"))
	view := projecting(timesView(1, false, 1))
	livetest.Check(t, w.build(withOrders, sagas, view, notes(written)).Migrate(t.Context()))
	app := w.restart(withOrders, sagas, view, notes(written, erased))
	for i, event := range []any{inWords{1, "text"}, inCents{1}} {
		data, err := eventstore.NewCatalog(written, erased).Encode(event)
		livetest.Check(t, err)
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.StreamID{Category: "note", ID: fmt.Sprint(i)}, eventstore.NoStream, data))
		livetest.Check(t, err)
	}
	w.place("1")

	err := w.build(withOrders, running(waiting("changed", 1, "pause"), waiting("raised", 2, "wait")),
		notes(eventstore.TypeOf[renamed]("note.written"), erased)).Migrate(t.Context())
	reset := "daybook reset --confirm " + w.pool.Config().ConnConfig.Database
	apptest.WantError(t, err, `stored field "Words" would be lost`, `saga "changed" version 1 began with the steps ["wait"]`,
		`saga "raised" has unfinished instances of version 1`, `"gone" cannot advance`, reset)
	if !errors.Is(err, daybook.ErrIncompatibleChange) {
		t.Errorf("got %v, want ErrIncompatibleChange", err)
	}

	t.Log("a branch that has started before cannot read a later branch's event type")
	apptest.WantError(t, w.build(withOrders, sagas, notes(written)).Migrate(t.Context()), `"note.erased" is stored, but no longer registered`, reset)
	w.want("SELECT count(*) FROM daybook.events", "3")
	w.want("SELECT key FROM readmodels.amounts", "1")
	w.restart(withOrders, sagas, view, notes(written, erased))
}

func TestDevelopmentWaitsForThePreviousBuild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	livetest.Check(t, w.build(withOrders).Migrate(t.Context()))
	previous := exec.Command("cat")
	input, err := previous.StdinPipe()
	livetest.Check(t, err)
	defer input.Close()
	livetest.Check(t, previous.Start())
	host, err := os.Hostname()
	livetest.Check(t, err)
	livetest.Exec(t, w.pool, `
INSERT INTO daybook.processes (id, host, pid, build, version, roles, started_at, seen_at, expires_at, workers, skew)
VALUES ('previous', $1, $2, 'earlier', '', '{}', now(), now(), now() + interval '1 day', '[]', '0')`, host, previous.Process.Pid)

	app := w.build(withOrders)
	migrated := make(chan error, 1)
	go func() { migrated <- app.Migrate(t.Context()) }()
	livetest.Eventually(t, "Migrate waits", func() bool { return strings.Contains(w.log.String(), "waiting for the previous build") })
	livetest.Check(t, previous.Process.Kill())
	_ = previous.Wait() // reports the kill
	livetest.Check(t, <-migrated)
}

func TestDevelopmentTakesOverFromAKilledProcess(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newWorkbench(t)
	w.cfg.Lease = time.Hour
	w.restart(apptest.RegisterShop)
	w.place("1")
	livetest.Until(t, w.pool, "the process has reported its leases", `
SELECT bool_and(g.expires_at > now() AND EXISTS (SELECT FROM daybook.processes p WHERE strpos(p.workers::text, to_jsonb(g.owner)::text) > 0)) FROM daybook.segments g`)
	livetest.Exec(t, w.pool, "CREATE TABLE leases AS TABLE daybook.segments; CREATE TABLE reports AS TABLE daybook.processes")
	w.app.Close()
	killed := exec.Command("true")
	livetest.Check(t, killed.Run())
	livetest.Exec(t, w.pool, "UPDATE daybook.processes p SET pid = $1, stopped = false, expires_at = now() + interval '1 hour', workers = r.workers FROM reports r WHERE r.id = p.id", killed.Process.Pid)
	livetest.Exec(t, w.pool, `
UPDATE daybook.segments g SET owner = l.owner, expires_at = l.expires_at FROM leases l WHERE (l.consumer, l.version, l.segment) = (g.consumer, g.version, g.segment)`)

	w.restart(apptest.RegisterShop)
	w.place("2")
	w.want(paidOrders, "order-1 order-2")
}
