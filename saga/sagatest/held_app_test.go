package sagatest_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type debt struct{ Cents int64 }

func newDebt(e saga.Event[apptest.Placed]) debt { return debt{int64(e.Payload.Cents)} }

// collect waits for a payment in the stream of its start event.
func collect(name string, version int, start saga.Start[debt]) saga.Process[debt] {
	paid := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return e.Stream.ID })
	return saga.Process[debt]{
		Name: name, Version: version, Events: apptest.Events, Start: start,
		Steps: []saga.Step[debt]{{
			Name: "payment", Do: saga.Wait[debt](), Earlier: saga.IgnoreEarlier, Deadline: 1000 * time.Hour, NothingToUndo: "only waits",
			Succeeded: []saga.Answer[debt]{saga.OnKey(paid, func(d debt, _ saga.Event[apptest.Paid]) debt { return d })},
		}},
	}
}

func shipLater(name, to string, options ...saga.AfterOption) saga.Definition {
	when := saga.When(func(saga.Event[apptest.Placed]) (string, apptest.Place) { return to, apptest.Place{Cents: 1} })
	return saga.After(name, 1000*time.Hour, apptest.Events, when, saga.Unless(), options...)
}

// deployment runs one release of a program after another on one store.
type deployment struct {
	*testing.T
	pool *pgxpool.Pool
	app  *daybook.App
	stop func()
}

func newDeployment(t *testing.T) *deployment {
	return &deployment{T: t, pool: pgtest.New(t), stop: func() {}}
}

func (d *deployment) release(definitions ...saga.Definition) *daybook.App {
	app := daybook.New(d.pool, daybook.Config{MaxConns: apptest.FewConns, Logger: new(livetest.LogBuffer).Logger()})
	d.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Sagas(definitions...)
	return app
}

func (d *deployment) deploy(definitions ...saga.Definition) {
	d.Helper()
	d.stop()
	app := d.release(definitions...)
	livetest.Check(d, app.Migrate(d.Context()))
	d.app, d.stop = app, livetest.Start(d, func(ctx context.Context) error { return app.Run(ctx) })
}

func (d *deployment) send(commands ...any) {
	d.Helper()
	for _, c := range commands {
		_, err := d.app.Send(d.Context(), "1", c)
		livetest.Check(d, err)
	}
	livetest.Check(d, apptest.WaitIdle(d.T, d.app))
}

func (d *deployment) want(sql string, want ...string) {
	d.Helper()
	if got := livetest.QueryColumn[string](d, d.pool, sql); !slices.Equal(got, want) {
		d.Fatalf("%s:\n got %q\nwant %q", sql, got, want)
	}
}

func (d *deployment) held(name string) []string {
	return livetest.QueryColumn[string](d, d.pool, "SELECT key FROM daybook.sagas WHERE stuck <> '' AND saga = '"+name+"' ORDER BY began")
}

// act applies an operator's action, and checks its refusal.
func (d *deployment) act(action, name, key, wantRefusal string) {
	d.Helper()
	operator := admin.Operator{DB: d.pool, Actor: "operator", Reason: "test"}
	var err error
	switch selection := admin.Of(name, key); action {
	case "retry":
		_, err = operator.Retry(d.Context(), selection, "")
	case "cancel":
		_, err = operator.Cancel(d.Context(), selection)
	case "pause":
		_, err = operator.Pause(d.Context(), selection)
	default:
		_, err = operator.Resume(d.Context(), selection, false)
	}
	livetest.Check(d, err)
	d.send()
	const sql = "SELECT i.result FROM daybook.saga_plan_items i JOIN daybook.saga_plans p USING (plan) ORDER BY p.created_at DESC LIMIT 1"
	if got := livetest.QueryValue[string](d, d.pool, sql); !strings.Contains(got, wantRefusal) || wantRefusal == "" && got != "" {
		d.Fatalf("%s of %s: got the result %q, want %q", action, key, got, wantRefusal)
	}
}

const runsSQL = "SELECT concat_ws(' ', version, state) FROM daybook.sagas WHERE kind <> 'held' AND saga = 'collect' ORDER BY began"

func TestSecondStartIsHeldWhileTheFirstGoesOn(t *testing.T) {
	t.Parallel()
	d := newDeployment(t)
	v1 := saga.Define(collect("collect", 1, saga.StartOn(newDebt)))
	d.deploy(v1)
	d.send(apptest.Place{Cents: 1}, apptest.Place{Cents: 2}, apptest.Place{Cents: 3}, apptest.Place{Cents: 4})
	held := d.held("collect")
	if len(held) != 3 {
		t.Fatalf("got the stuck keys %q, want three held events", held)
	}
	why, err := admin.Explain(t.Context(), d.pool, "collect", held[0])
	if err != nil || !why.Stuck || !why.Cancelable || len(why.Retryable) != 1 || !strings.Contains(why.Sentence, "saga.StartOnEach") {
		t.Errorf("got the explanation %+v and %v, want a stuck event that can be run and dropped", why, err)
	}
	d.act("retry", "collect", held[0], "still has its key")

	d.send(apptest.Pay{}) // in the stream of the held events
	d.want(runsSQL, "1 completed")
	d.send(apptest.Pay{})
	d.act("retry", "collect", held[0], "")
	d.want(runsSQL, "1 completed", "1 completed") // it has received the payment that no run had taken
	if p, err := daybook.ReadSaga[debt](t.Context(), d.app, "collect", "1"); err != nil || p.State.Cents != 2 {
		t.Errorf("got the second run %+v and %v, want that of the second event", p, err)
	}
	d.act("cancel", "collect", held[1], "")

	d.deploy(saga.Define(collect("collect", 2, saga.StartOnEach(newDebt)))) // a held event needs no old version
	d.act("retry", "collect", held[2], "")
	d.want(runsSQL, "1 completed", "1 completed", "2 running")
	d.want("SELECT key FROM daybook.sagas WHERE stuck <> '' OR held > 0")
	d.want("SELECT key FROM daybook.saga_inputs")
}

func TestEveryKindOfSagaHoldsItsSecondStart(t *testing.T) {
	t.Parallel()
	idle := func(d debt, _ saga.Event[apptest.Placed], _ *saga.Effects) debt { return d }
	flow := func(name string, reaction saga.Reaction[debt]) saga.Definition {
		return saga.Define(saga.Flow[debt]{Name: name, Version: 1, Events: apptest.Events, Start: saga.StartOn(newDebt), Reactions: []saga.Reaction[debt]{reaction}})
	}
	order := saga.KeyOf(func(e saga.Event[apptest.Placed]) string { return e.Stream.ID })
	others := []saga.Definition{
		shipLater("delayed", "2"), shipLater("keyed", "2", saga.KeyedBy(order)), shipLater("reminder", "2", saga.KeepFirst()),
		flow("flow", saga.React(idle)), flow("receives", saga.ReactKey(order, idle)),
		saga.Define(collect("paused", 1, saga.StartOnKey(newDebt, order))), saga.Define(collect("first", 1, saga.StartOn(newDebt).KeepFirst())),
	}
	d := newDeployment(t)
	d.deploy(append(others, shipLater("no-target", ""))...)
	d.send(apptest.Place{Cents: 1})
	d.act("pause", "paused", "1", "")
	d.send(apptest.Place{Cents: 1})
	d.act("resume", "paused", "1", "")
	d.want("SELECT saga FROM daybook.sagas WHERE stuck <> '' ORDER BY 1", "delayed", "flow", "keyed", "no-target", "no-target", "paused")

	d.act("retry", "no-target", d.held("no-target")[0], "starts no instance")
	d.deploy(append(others, shipLater("no-target", "3"))...)
	d.act("retry", "no-target", d.held("no-target")[0], "")
	d.want("SELECT key FROM daybook.sagas WHERE saga = 'no-target' AND kind = 'after'", "3")
}

func TestCancellationOfAVersionWithoutCancelOnIsHeld(t *testing.T) {
	t.Parallel()
	first, second := collect("collect", 1, saga.StartOn(newDebt)), collect("collect", 2, saga.StartOn(newDebt))
	shipped := saga.KeyOf(func(e saga.Event[apptest.Shipped]) string { return e.Stream.ID })
	second.CancelOn = []saga.Answer[debt]{saga.OnKey(shipped, func(d debt, _ saga.Event[apptest.Shipped]) debt { return d })}
	d := newDeployment(t)
	d.deploy(saga.Define(first))
	d.send(apptest.Place{Cents: 1})
	d.deploy(saga.Define(first), saga.Define(second))
	d.send(apptest.Ship{})
	d.want(runsSQL, "1 running")
	d.act("retry", "collect", d.held("collect")[0], "")
	d.want(runsSQL, "1 compensated")
	d.want("SELECT key FROM daybook.sagas WHERE stuck <> ''")
}

// predate makes the installed sagas look like those of release 0.7.
func (d *deployment) predate() {
	livetest.Exec(d, d.pool, "UPDATE daybook.consumers SET created_at = '2020-01-01'")
}

func TestMigrateAsksTheSagasOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	order := saga.KeyedBy(saga.KeyOf(func(e saga.Event[apptest.Placed]) string { return e.Stream.ID }))
	v1, each, keyed := saga.Define(collect("collect", 1, saga.StartOn(newDebt))), saga.Define(collect("each", 1, saga.StartOnEach(newDebt))), shipLater("keyed", "2", order)
	open := []saga.Definition{v1, each, keyed, shipLater("delayed", "2"), shipLater("merged", "2", order)}
	d := newDeployment(t)
	livetest.Check(t, d.release(open...).Migrate(t.Context()))
	d.predate()
	livetest.Exec(t, d.pool, "INSERT INTO daybook.saga_drops (saga, cause, type, routing, accepted, count) VALUES ('merged', 'merged', 'order.placed', 'version 1', false, 1)")

	fresh := saga.Define(collect("fresh", 1, saga.StartOn(newDebt)))
	err := d.release(append(open, fresh)...).Migrate(t.Context())
	if err == nil || strings.Count(err.Error(), "before release 1.0") != 3 {
		t.Fatalf("got %v, want three questions", err)
	}
	for _, want := range []string{`"collect"`, `"delayed"`, `"merged"`, "saga.StartOn(begin).KeepFirst()", "saga.HoldSecond()"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %s:\n%v", want, err)
		}
	}
	d.want("SELECT saga FROM daybook.saga_names WHERE saga = 'fresh'")

	app := d.release(v1, saga.Define(collect("collect", 2, saga.StartOn(newDebt).HoldSecond())), each, keyed, fresh,
		shipLater("delayed", "2", saga.HoldSecond()), shipLater("merged", "2", order, saga.KeepFirst()))
	livetest.Check(t, app.Migrate(t.Context()))
	found, err := app.Findings(t.Context())
	if err != nil || slices.ContainsFunc(found, func(f daybook.Finding) bool { return f.Subject == "merged" }) {
		t.Errorf("got the findings %v and %v, want none for the count of the earlier release", found, err)
	}
}
