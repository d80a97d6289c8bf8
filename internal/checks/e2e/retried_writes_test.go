package e2e_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/schedule"
)

// amounts writes amounts to the streams of orders, in every way that a function can.
type amounts struct {
	app    *daybook.App
	orders *aggregate.Repository[apptest.Order, apptest.Event]
	stamps *aggregate.Repository[int, stamp]
}

type stamp struct {
	At    time.Time
	Steps map[string]time.Time
}

var stampType = aggregate.Define("stamp", func(n int, _ stamp) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[stamp]("stamped")))

func (a *amounts) register(app *daybook.App) {
	a.app = app
	a.orders = apptest.RegisterOrders(app)
	a.stamps = daybook.Aggregate(app, stampType)
}

func (a *amounts) handle(ctx context.Context, id string, cents ...int64) error {
	for _, c := range cents {
		if _, err := a.orders.Handle(ctx, id, apptest.Place{Cents: c}.Decide); err != nil {
			return err
		}
	}
	return nil
}

func (a *amounts) transact(ctx context.Context, ids ...string) error {
	for _, id := range ids {
		_, err := aggregate.Transact(ctx, a.app.Store(), func(w *aggregate.Work) error {
			return a.orders.In(w, id).Decide(apptest.Place{Cents: 1}.Decide)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *amounts) append(ctx context.Context, id string, cents int64) error {
	event, err := apptest.Events.Encode(apptest.Placed{Cents: cents})
	if err == nil {
		_, err = a.app.Store().Append(ctx, eventstore.To(apptest.OrderType.Stream(id), eventstore.AnyVersion, event))
	}
	return err
}

func (a *amounts) send(ctx context.Context, id string, cents int64) error {
	_, err := a.app.Bus().Send(ctx, apptest.Place{Cents: cents}, bus.To(id))
	return err
}

// want compares the sorted amounts of each order.
func (a *amounts) want(t *testing.T, want map[string][]int64) {
	t.Helper()
	got := map[string][]int64{}
	for id := range want {
		for e, err := range a.app.Store().ReadStream(t.Context(), apptest.OrderType.Stream(id), eventstore.Range{}) {
			livetest.Check(t, err)
			var placed apptest.Placed
			livetest.Check(t, eventstore.Msgpack.Unmarshal(e.Data, &placed))
			got[id] = append(got[id], placed.Cents)
		}
		slices.Sort(got[id])
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("amounts (-want +got):\n%s", diff)
	}
}

// failingOnce returns a function that calls write, and returns cause after its first attempt.
func failingOnce(cause error, write func(ctx context.Context, first bool) error) func(context.Context) error {
	var attempts atomic.Int32
	return func(ctx context.Context) error {
		first := attempts.Add(1) == 1
		if err := write(ctx, first); err != nil || !first {
			return err
		}
		return cause
	}
}

var errProviderDown = errors.New("the provider is down")

func TestWritesOfRetriedFunctionsTakeEffectOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		queued struct{}
		direct struct{}
	)
	var a amounts
	book := failingOnce(errProviderDown, func(ctx context.Context, first bool) error {
		order := []int64{1, 2, 3}
		if !first {
			order = []int64{3, 1, 2}
		}
		_, counted := a.orders.Handle(ctx, "counted", func(o apptest.Order) ([]apptest.Event, error) {
			return apptest.Place{Cents: o.Cents + 1}.Decide(o)
		})
		_, unique := a.orders.Handle(ctx, "unique", func(o apptest.Order) ([]apptest.Event, error) {
			if o.Status != "" {
				return nil, errors.New("already placed")
			}
			return apptest.Place{Cents: 1}.Decide(o)
		})
		_, stamped := a.stamps.Handle(ctx, "1", func(int) ([]stamp, error) {
			return []stamp{{time.Now(), map[string]time.Time{"paid": time.Now()}}}, nil
		})
		_, keyed := a.orders.Handle(ctx, "keyed", apptest.Place{Cents: 1}.Decide, aggregate.WithIdempotencyKey("own", aggregate.ForRequest(nil)))
		return errors.Join(counted, unique, stamped, keyed, a.handle(ctx, "twice", 1, 1), a.handle(ctx, "reordered", order...), a.handle(ctx, "undone", 1),
			a.transact(ctx, "left", "right"), a.append(ctx, "appended", 1), a.append(ctx, "appended", 1), a.send(ctx, "sent", 1), a.send(ctx, "sent", 1))
	})
	cancel := failingOnce(errProviderDown, func(ctx context.Context, _ bool) error { return a.handle(ctx, "undone", 1) })
	ship := failingOnce(bus.Permanent(errProviderDown), func(ctx context.Context, _ bool) error { return a.handle(ctx, "operator", 1) })
	mail := failingOnce(errProviderDown, func(ctx context.Context, _ bool) error { return a.handle(ctx, "mail", 1) })
	def := signupSaga(
		saga.Step[signup]{Name: "book", Do: callOf(book), Undo: callOf(cancel)},
		saga.Step[signup]{Name: "admit", Pivot: true, Do: callOf(func(context.Context) error { return bus.Refuse("full", errors.New("no room")) })})
	app := startSignupWith(t, daybook.Config{}, def, a.register, func(app *daybook.App) {
		app.Sagas(saga.Define(processOf("pivot", saga.Step[signup]{Name: "ship", Do: callOf(ship), Pivot: true})),
			saga.CallOn("mail", CustomerType.Catalog(), func(ctx context.Context, _ saga.Event[Registered], _ saga.Invocation) error { return mail(ctx) }))
		handleWith[queued](app, "queued", failingOnce(errProviderDown, func(ctx context.Context, _ bool) error { return a.handle(ctx, "queued", 1) }), bus.WithoutKey())
		handleWith[direct](app, "direct", failingOnce(eventstore.ErrBusy, func(ctx context.Context, _ bool) error { return a.handle(ctx, "direct", 1) }), bus.WithoutKey())
	})
	_, err := app.Enqueue(t.Context(), "1", queued{})
	livetest.Check(t, err)
	for range 2 { // a type without a key runs again for each Send
		_, err = app.Send(t.Context(), "1", direct{}, bus.WithKey("same"))
		livetest.Check(t, err)
	}
	awaitRow(t, app, "daybook.saga_commands WHERE saga = 'pivot' AND state = 'failed'")
	operator, applied := operate(t, app)
	applied(operator.Retry(t.Context(), admin.Of("pivot", "42"), "ship"))
	app.Settle(t)
	a.want(t, map[string][]int64{
		"counted": {1}, "unique": {1}, "keyed": {1}, "twice": {1, 1}, "reordered": {1, 2, 3}, "undone": {1, 1}, "left": {1}, "right": {1},
		"appended": {1, 1}, "sent": {1, 1}, "operator": {1}, "mail": {1}, "queued": {1}, "direct": {1, 1},
	})
	awaitRow(t, app, "daybook.saga_commands WHERE step = 'admit'")
	awaitRow(t, app, "daybook.streams WHERE stream_id = 'stamp-1' AND version = 1")
}

// wantVaried makes writes that differ from those of an earlier attempt only in their values. Each waits before it fails,
// so they run concurrently.
func wantVaried(t *testing.T, writes ...func() error) {
	var all sync.WaitGroup
	for i, write := range writes {
		all.Go(func() {
			if err := write(); !errors.Is(err, keydetail.ErrVaried) {
				t.Errorf("write %d: got %v, want the error for other values", i, err)
			}
		})
	}
	all.Wait()
}

func TestRetryKeepsOtherWritesAndRefusesOtherValues(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var a amounts
	paid, err := apptest.Events.Encode(apptest.Paid{})
	livetest.Check(t, err)
	callTwice(t, &a, func(*daybook.App) {}, func(ctx context.Context, app *daybooktest.App, first bool) error {
		_, _ = a.orders.Handle(ctx, "refused", func(o apptest.Order) ([]apptest.Event, error) {
			if first {
				return nil, errors.New("not yet")
			}
			return apptest.Place{Cents: 1}.Decide(o)
		})
		enqueue := func(cents int64) error {
			_, err := app.Enqueue(ctx, "queued", apptest.Place{Cents: cents})
			return err
		}
		if first {
			return errors.Join(a.handle(ctx, "handled", 1), a.transact(ctx, "first"), a.append(ctx, "appended", 1), a.append(ctx, "paid", 1),
				a.send(ctx, "sent", 1), enqueue(1))
		}
		wantVaried(t, func() error { return a.handle(ctx, "handled", 2) }, func() error { return a.append(ctx, "appended", 2) },
			func() error { return a.send(ctx, "sent", 2) }, func() error { return enqueue(2) })
		_, err := app.Store().Append(ctx, eventstore.To(apptest.OrderType.Stream("paid"), eventstore.AnyVersion, paid))
		return errors.Join(err, a.transact(ctx, "second"))
	})
	livetest.Check(t, a.app.WaitIdle(t.Context()))
	a.want(t, map[string][]int64{
		"refused": {1}, "handled": {1}, "first": {1}, "second": {1}, "appended": {1}, "paid": {0, 1}, "sent": {1}, "queued": {1},
	})
}

func TestCommandOfARetriedProjectionHandlerTakesEffectOnce(t *testing.T) {
	t.Parallel()
	var a amounts
	bill := failingOnce(errProviderDown, func(ctx context.Context, _ bool) error { return a.send(ctx, "billed", 1) })
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		a.register(app)
		app.Project(projection.Projection{Name: "billing", Version: 1, ForeignTables: true, Events: stampType.Catalog(), Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, _ pgx.Tx, _ projection.Event[stamp]) error { return bill(ctx) }),
		}})
	})
	result, err := a.stamps.Handle(t.Context(), "1", func(int) ([]stamp, error) { return []stamp{{}}, nil })
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "the event is applied", "SELECT min(floor) >= $1 AND NOT EXISTS (SELECT FROM daybook.parked) FROM daybook.segments WHERE consumer = 'billing'",
		result.Token.Marks()[0].Position.Ordinal())
	a.want(t, map[string][]int64{"billed": {1}})
}

func TestRetriedWritesOfATenantWithPersonalValues(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var app *daybook.App
	var customers *aggregate.Repository[Customer, Registered]
	register := func(c Registered, _ Customer) ([]Registered, error) { return []Registered{c}, nil }
	ada := Registered{Customer: "customer-42", Email: "ada@example.com"}
	copyCustomer := failingOnce(errProviderDown, func(ctx context.Context, _ bool) error {
		_, handled := customers.Handle(ctx, "handled", func(c Customer) ([]Registered, error) { return register(ada, c) })
		_, sent := app.Send(ctx, "sent", ada)
		event, encoded := CustomerType.Catalog().Encode(ada)
		_, appended := app.Store().Append(ctx, eventstore.To(CustomerType.Stream("appended").InTenant("acme"), eventstore.NoStream, event))
		return errors.Join(handled, sent, encoded, appended)
	})
	running := daybooktest.Start(t, daybook.Config{Tenants: true}, func(a *daybook.App) {
		app = a
		apptest.RegisterOrders(a)
		customers = daybook.Aggregate(a, CustomerType)
		daybook.Command(a, "customer.register", customers, register)
		a.Sagas(saga.CallOn("copy", apptest.Events, func(ctx context.Context, _ saga.Event[apptest.Placed], _ saga.Invocation) error {
			return copyCustomer(ctx)
		}))
	})
	_, err := app.Send(apptest.AddTenant(t, app, "acme"), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	awaitRow(t, running, "daybook.saga_commands WHERE state <> 'sent'")
	if got := livetest.QueryValue[string](t, running.Pool, "SELECT state || reason FROM daybook.saga_commands"); got != "done" {
		t.Errorf("got %s, want a call that is done", got)
	}
	if got := livetest.QueryValue[int](t, running.Pool, "SELECT sum(version) FROM daybook.streams WHERE stream_id LIKE 'customer%'"); got != 3 {
		t.Errorf("got %d events of customers, want 3", got)
	}
}

func TestWritesOfARetriedJobTakeEffectOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var a amounts
	var first atomic.Pointer[time.Time]
	run := func(ctx context.Context, f schedule.Firing) error {
		if first.CompareAndSwap(nil, &f.Slot); !first.Load().Equal(f.Slot) {
			return nil
		}
		for item := len(f.Progress()); item < 3; item++ {
			_, sent := a.app.Send(ctx, "sent", apptest.Place{Cents: 1})
			_, queued := a.app.Enqueue(ctx, "queued", apptest.Place{Cents: 1})
			if err := errors.Join(sent, queued, a.handle(ctx, "handled", 1)); err != nil {
				return err
			}
			if item == 1 && f.Attempt == 1 {
				return errProviderDown
			}
			if err := f.Save(ctx, make([]byte, item+1)); err != nil {
				return err
			}
		}
		return nil
	}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		a.register(app)
		app.Schedule(schedule.Job{Name: "billing", Cron: "* * * * * *", Missed: schedule.Once, Run: run})
	})
	awaitRow(t, app, "daybook.schedule_firings WHERE state = 'done'")
	livetest.Until(t, app.Pool, "the commands finish", "SELECT bool_and(state = 'done') FROM daybook.operations")
	a.want(t, map[string][]int64{"sent": {1, 1, 1}, "queued": {1, 1, 1}, "handled": {1, 1, 1}})
}
