package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	viewadmin "github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// killer is the user code of a child process. It ends the process at the order "bad", and records all other orders.
type killer struct {
	pool *pgxpool.Pool
	die  func() // nil once the bug is fixed
}

func (k killer) handle(order string) error {
	if order == "bad" && k.die != nil {
		_ = os.Stderr.Close() // hides the stack trace
		k.die()
		return nil
	}
	_, err := k.pool.Exec(context.Background(), "INSERT INTO handled VALUES ($1) ON CONFLICT DO NOTHING", order)
	return err
}

// react is handle for functions that cannot return an error.
func (k killer) react(order string) {
	if err := k.handle(order); err != nil {
		panic(err)
	}
}

func (k killer) Publish(_ string, messages ...*message.Message) error {
	received, err := outbox.Decode(messages[0])
	if err != nil || received.Kind != outbox.KindEvent {
		return err
	}
	return k.handle(received.Stream.ID)
}

func (killer) Close() error { return nil }

// tableBroker outlives a process. Each subscription receives all messages from the first.
type tableBroker struct{ pool *pgxpool.Pool }

func (b tableBroker) Publish(_ string, messages ...*message.Message) error {
	m := messages[0]
	_, err := b.pool.Exec(m.Context(), "INSERT INTO published (id, metadata, payload) VALUES ($1, $2, $3)", m.UUID, m.Metadata, []byte(m.Payload))
	return err
}

func (b tableBroker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	go func() {
		defer close(out)
		for sent := []int{}; ctx.Err() == nil; {
			m, n := message.NewMessage("", nil), 0
			row := b.pool.QueryRow(ctx, "SELECT * FROM published WHERE n <> ALL ($1) ORDER BY n LIMIT 1", sent)
			if row.Scan(&n, &m.UUID, &m.Metadata, (*[]byte)(&m.Payload)) != nil {
				time.Sleep(20 * time.Millisecond)
				continue
			}
			select {
			case out <- m:
			case <-ctx.Done():
			}
			sent = append(sent, n)
		}
	}()
	return out, nil
}

func (tableBroker) Close() error { return nil }

func (k killer) project(app *daybook.App) {
	app.Project(killerProjection("killer", k.handle))
}

func killerProjection(name string, handle func(order string) error) projection.Projection {
	return projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
			return handle(e.Stream.ID)
		}),
	}}
}

func exitProcess() { os.Exit(7) }

func killProcess() {
	livetest.SignalAt("handler:1:kill")("handler")
}

func overflowStack() {
	debug.SetMaxStack(1 << 20)
	var recurse func(int) int
	recurse = func(n int) int {
		if n < 0 {
			return 0
		}
		return recurse(n+1) + 1
	}
	recurse(0)
}

func panicInGoroutine() {
	go panic("a bug")
	select {}
}

type killerState struct{ Order string }

// killerFlow starts a saga for each placed order, which reacts with onStart and then with next.
func killerFlow(app *daybook.App, onStart func(killerState, *saga.Effects), next ...saga.Reaction[killerState]) {
	app.Sagas(saga.Define(saga.Flow[killerState]{
		Name: "killer", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) killerState { return killerState{e.Stream.ID} }),
		Reactions: append(next, saga.React(func(s killerState, _ saga.Event[apptest.Placed], fx *saga.Effects) killerState {
			onStart(s, fx)
			return s
		})),
	}))
}

const (
	diedText      = `LIKE '%the process died each time%'`
	killedLetter  = `SELECT count(*) = 1 AND bool_and(l::text ` + diedText + `) FROM daybook.letters l`
	killedCommand = `SELECT count(*) = 1 AND bool_and(reason ` + diedText + `) FROM daybook.operations WHERE state = 'failed'`
	killedSaga    = `SELECT count(*) = 1 FROM daybook.saga_history h WHERE h::text ` + diedText
)

type killerCase struct {
	die       func()
	onFailure projection.OnFailure
	register  func(*daybook.App, killer)
	// isolated is a query that reports whether the message, and no other, has failed.
	isolated string
	// before runs after the orders are placed, and after runs once the message is isolated.
	before, after func(*killerRun)
}

var killerCases = map[string]killerCase{
	"projection": {die: exitProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) { k.project(app) }, after: (*killerRun).redrive},
	"stopping projection": {die: exitProcess, onFailure: projection.Stop, register: func(app *daybook.App, k killer) { k.project(app) },
		isolated: `SELECT state = 'stopped' AND reason ` + diedText + ` FROM daybook.consumers WHERE consumer = 'killer'`},
	"queue of a blocked key": {die: exitProcess, register: func(app *daybook.App, k killer) {
		app.Project(projection.Projection{Name: "killer", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
				if k.die == nil { // the first process blocks every key
					return errors.New("not yet")
				}
				return nil
			}),
			projection.Handle(func(context.Context, pgx.Tx, projection.Event[apptest.Paid]) error { return nil }),
			projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[apptest.Shipped]) error {
				return k.handle(e.Stream.ID)
			}),
		}})
	}, before: func(r *killerRun) {
		r.sendToAll(apptest.Pay{})
		r.sendToAll(apptest.Ship{})
		r.runFixed(`SELECT min(floor) = (SELECT max(position) FROM daybook.events) FROM daybook.segments WHERE consumer = 'killer'`)
	}, isolated: killedLetter + ` WHERE type <> 'order.placed'`},
	"rebuild": {die: overflowStack, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		app.Project(projection.View[string, apptest.Order]{Name: "killer", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, apptest.Order]{
			projection.On(projection.ByStream, func(o apptest.Order, e projection.Event[apptest.Placed]) apptest.Order {
				k.react(e.Stream.ID)
				return o
			}),
		}})
	}, before: func(r *killerRun) {
		r.runFixed(`SELECT count(*) = 3 FROM readmodels.killer`)
		livetest.Check(r.t, viewadmin.New(r.pool, "").Rebuild(r.t.Context(), "killer"))
	}},
	"beside a slow projection": {die: panicInGoroutine, register: func(app *daybook.App, k killer) {
		k.project(app)
		app.Project(killerProjection("slow", func(string) error { time.Sleep(700 * time.Millisecond); return nil }))
	}, isolated: killedLetter + ` HAVING (SELECT min(floor) = (SELECT max(position) FROM daybook.events) FROM daybook.segments WHERE consumer = 'slow')`},
	"inbox": {die: exitProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		broker := tableBroker{k.pool}
		app.Publish("orders", broker)
		app.Inbox(broker, inbox.Config{Name: "killer", Topic: "orders"}, func(_ context.Context, _ pgx.Tx, m inbox.Message) error { return k.handle(m.Stream.ID) })
	}},
	"relay": {die: killProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) { app.Publish("orders", k) }, after: (*killerRun).redrive},
	"saga event": {die: exitProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		killerFlow(app, func(s killerState, _ *saga.Effects) { k.react(s.Order) })
	}, after: func(r *killerRun) { // timers must know not to route this event
		var handler, fingerprint string
		livetest.Check(r.t, r.pool.QueryRow(r.t.Context(), "SELECT handler, fingerprint FROM daybook.letters").Scan(&handler, &fingerprint))
		if !consumer.HungOrKilled(handler, fingerprint) {
			r.t.Error("the fingerprint does not show that the event kills its process")
		}
	}},
	"saga reply": {die: panicInGoroutine, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		call := func(context.Context, killerState, saga.Invocation) (string, error) { return "receipt", nil }
		killerProcess(app, saga.Call(call, func(s killerState, _ string) killerState { k.react(s.Order); return s }))
	}},
	"function step": {die: exitProcess, isolated: killedCommand, register: func(app *daybook.App, k killer) {
		killerProcess(app, saga.Call(func(_ context.Context, s killerState, _ saga.Invocation) (struct{}, error) {
			return struct{}{}, k.handle(s.Order)
		}, nil))
	}},
	"saga timer": {die: exitProcess, isolated: killedSaga, register: func(app *daybook.App, k killer) {
		killerFlow(app, func(_ killerState, fx *saga.Effects) { fx.After("due", time.Millisecond) },
			saga.ReactTimer("due", func(s killerState, _ *saga.Effects) killerState { k.react(s.Order); return s }))
	}},
	"buffered saga input": {die: exitProcess, isolated: killedSaga, register: func(app *daybook.App, k killer) {
		paid := saga.KeyOf(func(e saga.Event[apptest.Paid]) string { return e.Stream.ID })
		killerFlow(app, func(killerState, *saga.Effects) {},
			saga.ReactKey(paid, func(s killerState, _ saga.Event[apptest.Paid], _ *saga.Effects) killerState {
				k.react(s.Order)
				return s
			}))
	}, before: func(r *killerRun) {
		operator, all := sagaadmin.Operator{DB: r.pool, Actor: "ann", Reason: "test"}, sagaadmin.Of("killer", killerOrders...)
		r.runFixed(`SELECT count(*) = 3 FROM daybook.sagas`)
		_, err := operator.Pause(r.t.Context(), all)
		livetest.Check(r.t, err)
		r.runFixed(`SELECT count(paused_at) = 3 FROM daybook.sagas`)
		r.sendToAll(apptest.Pay{})
		r.runFixed(`SELECT count(*) = 3 FROM daybook.saga_inputs`)
		_, err = operator.Resume(r.t.Context(), all, false)
		livetest.Check(r.t, err)
	}},
	"reactor": {die: exitProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		app.Sagas(saga.NewReactor("killer", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Pay) {
			k.react(e.Stream.ID)
			return e.Stream.ID, apptest.Pay{}
		})))
	}},
	"command": {die: killProcess, isolated: killedCommand, register: func(app *daybook.App, k killer) {
		daybook.Handle(app, "order.print", func(_ context.Context, id string, _ killerState) (bus.Reply, error) { return bus.Reply{}, k.handle(id) }, bus.WithoutKey(), bus.CallsOut())
	}, before: (*killerRun).enqueueAll},
	"command behind a backlog": {die: killProcess, isolated: killedCommand, register: func(app *daybook.App, k killer) {
		daybook.Handle(app, "order.print", func(_ context.Context, _ string, c killerState) (bus.Reply, error) {
			if c.Order == "" {
				return bus.Reply{}, nil
			}
			return bus.Reply{}, k.handle(c.Order)
		}, bus.WithoutKey(), bus.CallsOut())
	}, before: func(r *killerRun) {
		for _, order := range killerOrders {
			enqueueFillers(r.t, r.app, r.pool, 600)
			_, err := r.app.Enqueue(r.t.Context(), "filler0", killerState{order})
			livetest.Check(r.t, err)
		}
	}},
	"receiver": {die: exitProcess, isolated: killedCommand, register: killerReceiver, before: (*killerRun).enqueueAll},
	"receiver of a waiting command": {die: exitProcess, isolated: killedCommand, register: killerReceiver, before: func(r *killerRun) {
		livetest.Exec(r.t, r.pool, `INSERT INTO daybook.command_types (type, paused_at) VALUES ('order.print', now())`)
		r.enqueueAll()
		r.runFixed(`SELECT count(*) = 3 FROM daybook.queued_commands`)
		livetest.Exec(r.t, r.pool, `UPDATE daybook.command_types SET paused_at = NULL`)
	}},
	"late in a rebuild": {die: exitProcess, isolated: killedLetter, register: func(app *daybook.App, k killer) {
		app.Project(projection.View[string, apptest.Order]{Name: "killer", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, apptest.Order]{
			projection.On(projection.ByStream, apptest.Fold[apptest.Paid]),
			projection.On(projection.ByStream, func(o apptest.Order, e projection.Event[apptest.Shipped]) apptest.Order {
				k.react(e.Stream.ID)
				return o
			}),
		}})
	}, before: func(r *killerRun) {
		for range 200 { // more than all permitted restarts could pass in their noted batches
			appendFillers(r.t, r.app, 100) // the checkpoint moves only between appends
		}
		r.sendToAll(apptest.Ship{})
		r.runFixed(`SELECT count(*) = 4 FROM readmodels.killer`)
		livetest.Check(r.t, viewadmin.New(r.pool, "").Rebuild(r.t.Context(), "killer"))
	}},
	"job": {die: exitProcess, register: func(app *daybook.App, k killer) {
		app.Schedule(schedule.Job{
			Name: "killer", Cron: "* * * * * *", Missed: schedule.Once, Tenants: func(context.Context) ([]string, error) { return killerOrders, nil },
			Run: func(_ context.Context, f schedule.Firing) error { return k.handle(f.Tenant) },
		})
	}, isolated: `SELECT bool_and(tenant = 'bad' AND error LIKE '%crashed%') FROM daybook.schedule_firings WHERE state = 'failed'`},
}

func killerProcess(app *daybook.App, do saga.Command[killerState]) {
	app.Sagas(saga.Define(saga.Process[killerState]{
		Name: "killer", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) killerState { return killerState{e.Stream.ID} }),
		Steps: []saga.Step[killerState]{{Name: "call", Do: do, Pivot: true}},
	}))
}

// killerReceiver dies both in the search for the receiver and in the handler, as it would in an upcaster.
func killerReceiver(app *daybook.App, k killer) {
	receiver := bus.Receiver(func(order string, _ killerState) string {
		if order == "bad" && k.die != nil {
			k.die()
		}
		return order
	})
	daybook.Handle(app, "order.print", func(_ context.Context, id string, _ killerState) (bus.Reply, error) { return bus.Reply{}, k.handle(id) }, bus.WithoutKey(), receiver, bus.CallsOut())
}

var killerOrders = []string{"first", "bad", "last"}

func newKillerApp(c killerCase, k killer, roles ...daybook.Role) *daybook.App {
	cfg := daybook.Config{Roles: roles, Lease: 500 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}
	cfg.Sagas.Poll, cfg.Schedules.Poll = 50*time.Millisecond, 50*time.Millisecond
	cfg.Projections.OnFailure, cfg.Projections.Attempts, cfg.Projections.RetryCap = c.onFailure, 100, time.Second
	app := daybook.New(k.pool, cfg)
	apptest.RegisterOrders(app)
	c.register(app, k)
	return app
}

func runKillerChild(ctx context.Context, w livetest.Worker) error {
	c, k := killerCases[w.Role], killer{pool: w.Pool}
	if w.At != "fixed" {
		k.die = c.die
	}
	return newKillerApp(c, k).Run(ctx)
}

// killerRun restarts the children of one case, as an orchestrator would.
type killerRun struct {
	t    *testing.T
	name string
	pool *pgxpool.Pool
	app  *daybook.App // runs no workers

	restarts int // the most restarts without progress that a segment has shown
}

func (r *killerRun) sendToAll(command any) {
	for _, order := range killerOrders {
		_, err := r.app.Send(r.t.Context(), order, command)
		livetest.Check(r.t, err)
	}
}

func (r *killerRun) enqueueAll() {
	for _, order := range killerOrders {
		_, err := r.app.Enqueue(r.t.Context(), order, killerState{order})
		livetest.Check(r.t, err)
	}
}

// run keeps a child running until query is true, and returns how many have died.
func (r *killerRun) run(at, query string) (deaths int) {
	r.t.Helper()
	for ; deaths <= 12; deaths++ { // five to ten are needed; a slow machine loses some notes
		child := livetest.Spawn(r.t, livetest.Child{DB: r.pool, Role: r.name, At: at})
		if r.await(child, query) {
			child.Kill()
			child.Wait()
			return deaths
		}
	}
	r.t.Fatalf("the process is still dying after %d restarts", deaths)
	return deaths
}

// await reports whether query becomes true before the child dies. It has no time limit while a rebuild advances: the audit
// of views dies at the same event, and the batch that it interrupts is then applied one event at a time. Nor has it one while
// a backlog of commands moves from the outbox to the queue, or shrinks there.
func (r *killerRun) await(child *livetest.Process, query string) (done bool) {
	r.t.Helper()
	reached := func() int64 {
		return livetest.QueryValue[int64](r.t, r.pool, `SELECT coalesce(sum(floor), 0)::bigint FROM daybook.segments WHERE version < 0 OR consumer = 'commands'`)
	}
	queued := func() int64 {
		return livetest.QueryValue[int64](r.t, r.pool, `SELECT count(*) FROM daybook.queued_commands`)
	}
	for died := false; !died && !done; {
		from := reached()
		var most int64
		livetest.Eventually(r.t, "the child dies, or: "+query, func() bool {
			r.restarts = max(r.restarts, livetest.QueryValue[int](r.t, r.pool, `SELECT coalesce(max(`+registry.RestartsSQL+`), 0) FROM daybook.segments s`))
			select {
			case <-child.Done():
				died = true
			default:
				done = livetest.QueryValue[bool](r.t, r.pool, `SELECT (`+query+`) IS TRUE`)
			}
			left := queued()
			most = max(most, left)
			return died || done || reached() >= from+100 || left <= most-100
		}, r.describe)
	}
	return done
}

func (r *killerRun) describe() string {
	return livetest.QueryValue[string](r.t, r.pool, `SELECT concat_ws(E'\n', now(),
		(SELECT json_agg(s) FROM daybook.segments s), (SELECT json_agg(l) FROM daybook.letters l), (SELECT json_agg(h) FROM handled h),
		(SELECT json_agg(p.workers) FROM daybook.processes p WHERE p.expires_at > now()), (SELECT count(*) FROM daybook.queued_commands))`)
}

func (r *killerRun) runFixed(query string) {
	r.t.Helper()
	if deaths := r.run("fixed", query); deaths > 0 {
		r.t.Fatalf("the fixed process died %d times", deaths)
	}
	livetest.Exec(r.t, r.pool, `TRUNCATE handled`)
}

// redrive redrives the dead letter without a fix, and then with one.
func (r *killerRun) redrive() {
	if r.restarts < 2 {
		r.t.Errorf("the segments showed %d restarts without progress, want at least 2", r.restarts)
	}
	letters, err := letteradmin.New(r.pool, deadletter.Config{})
	livetest.Check(r.t, err)
	page, err := letters.List(r.t.Context(), deadletter.Filter{})
	livetest.Check(r.t, err)
	redrive := func() {
		_, err := letters.Redrive(r.t.Context(), deadletter.One(page.Letters[0].ID), deadletter.Options{Actor: "ann"})
		livetest.Check(r.t, err)
	}
	redrive()
	if deaths := r.run("", `SELECT bool_and(state = 'failed') AND (`+killedLetter+`) FROM daybook.redrive_items`); deaths > 3 {
		r.t.Errorf("a redrive without a fix killed the process %d times, want at most 3", deaths)
	}
	redrive()
	r.runFixed(`SELECT EXISTS (SELECT FROM handled WHERE id = 'bad') AND NOT EXISTS (SELECT FROM daybook.parked)`)
}

func TestMessageThatKillsItsProcessIsIsolated(t *testing.T) {
	testscale.Long(t)
	var cases sync.WaitGroup
	slots := make(chan struct{}, 5) // the cases mostly wait, so more of them run at once than t.Parallel would allow
	for name, c := range killerCases {
		slots <- struct{}{}
		cases.Go(func() {
			defer func() { <-slots }()
			t.Run(name, func(t *testing.T) {
				pool := pgtest.New(t)
				livetest.Exec(t, pool, `CREATE TABLE handled (id text PRIMARY KEY); CREATE TABLE published (n serial, id text, metadata jsonb, payload bytea)`)
				r := &killerRun{t: t, name: name, pool: pool, app: newKillerApp(c, killer{pool: pool}, daybook.API)}
				apptest.Start(t, r.app)
				r.sendToAll(apptest.Place{Cents: 500})
				if c.before != nil {
					c.before(r)
				}
				others := `(SELECT count(*) = 2 FROM handled)`
				if c.onFailure == projection.Stop {
					others = `(SELECT count(*) = 1 FROM handled)`
				}
				deaths := r.run("", `SELECT (`+c.isolated+`) AND `+others)
				t.Logf("isolated after %d deaths", deaths)
				if c.after != nil {
					c.after(r)
				}
			})
		})
	}
	cases.Wait()
}
