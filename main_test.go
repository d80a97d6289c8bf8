package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type (
	Event   interface{ orderEvent() }
	Placed  struct{ Cents int64 }
	Paid    struct{}
	Shipped struct{}
)

func (Placed) orderEvent()  {}
func (Paid) orderEvent()    {}
func (Shipped) orderEvent() {}

type Order struct {
	Cents  int64
	Status string
}

func (o Order) Evolve(e Event) Order {
	switch e := e.(type) {
	case Placed:
		o = Order{e.Cents, "placed"}
	case Paid:
		o.Status = "paid"
	case Shipped:
		o.Status = "shipped"
	}
	return o
}

type (
	Place struct{ Cents int64 }
	Pay   struct{}
	Ship  struct{}
)

func (c Place) Validate() error {
	if c.Cents <= 0 {
		return errors.New("the amount must be positive")
	}
	return nil
}

func (c Place) Decide(Order) ([]Event, error) { return []Event{Placed(c)}, nil }
func (Pay) Decide(Order) ([]Event, error)     { return []Event{Paid{}}, nil }
func (Ship) Decide(Order) ([]Event, error)    { return []Event{Shipped{}}, nil }

var (
	Events = eventstore.NewCatalog(
		eventstore.TypeOf[Placed]("order.placed"), eventstore.TypeOf[Paid]("order.paid"), eventstore.TypeOf[Shipped]("order.shipped"))
	OrderType   = aggregate.Define("order", Order.Evolve, Events)
	OrderStatus = statusView("order_status")
	Checkout    = checkoutSaga("checkout", 1)
)

func fold[E Event](o Order, e projection.Event[E]) Order { return o.Evolve(e.Payload) }

func statusView(name string) projection.View[string, Order] {
	return projection.View[string, Order]{Name: name, Version: 1, Events: Events, Folds: []projection.Fold[string, Order]{
		projection.On(projection.ByStream, fold[Placed]),
		projection.On(projection.ByStream, fold[Paid]),
		projection.On(projection.ByStream, fold[Shipped]),
	}}
}

func checkoutSaga(name string, version int) saga.Definition {
	type state struct{ Order string }
	return saga.Define(saga.Process[state]{
		Name: name, Version: version, Events: Events,
		Start: saga.StartOn(func(e saga.Event[Placed]) state { return state{e.Stream.ID} }),
		Steps: []saga.Step[state]{
			{Name: "pay", Send: saga.Send(func(s state) (string, Pay) { return s.Order, Pay{} }), NothingToUndo: "test"},
			{Name: "ship", Send: saga.Send(func(s state) (string, Ship) { return s.Order, Ship{} }), NothingToUndo: "test"},
		},
	})
}

func registerOrders(app *daybook.App) *aggregate.Repository[Order, Event] {
	orders := daybook.Aggregate(app, OrderType, app.Snapshots(snapshot.Every(1)))
	daybook.Command(app, "order.place", orders, Place.Decide)
	daybook.Command(app, "order.pay", orders, Pay.Decide)
	daybook.Command(app, "order.ship", orders, Ship.Decide)
	return orders
}

func registerShop(app *daybook.App) {
	registerOrders(app)
	app.Project(OrderStatus)
	app.Sagas(Checkout)
}

// newApp returns an App that is neither migrated nor running.
func newApp(t *testing.T, pool *pgxpool.Pool, register func(*daybook.App), roles ...daybook.Role) *daybook.App {
	app := daybook.New(pool, daybook.Config{Roles: roles, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(app.Close)
	register(app)
	return app
}

// start migrates app and runs it until the test ends.
func start(t *testing.T, app *daybook.App) *daybook.App {
	t.Helper()
	livetest.Check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Eventually(t, "the App starts", func() bool { return app.Health(t.Context()).State != "starting" })
	return app
}

func place(t *testing.T, app *daybook.App, id string) bus.Reply {
	t.Helper()
	reply, err := app.Send(t.Context(), id, Place{500})
	livetest.Check(t, err)
	return reply
}

func waitIdle(t *testing.T, app *daybook.App) error {
	ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
	defer cancel()
	return app.WaitIdle(ctx)
}

// wantPending waits until WaitIdle times out with an error that contains text. The timeout grows until it covers one poll.
func wantPending(t *testing.T, app *daybook.App, text string) {
	t.Helper()
	var err error
	timeout := 200 * time.Millisecond
	livetest.Eventually(t, "WaitIdle names "+text, func() bool {
		timeout += 100 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		err = app.WaitIdle(ctx)
		return err != nil && strings.Contains(err.Error(), text)
	}, func() string { return fmt.Sprint(err) })
}

func wantStatus(t *testing.T, pool *pgxpool.Pool, view projection.View[string, Order], id, want string) {
	t.Helper()
	if got, err := view.Get(t.Context(), pool, id); err != nil || got.Status != want {
		t.Fatalf("order %s in %s is %q (error %v), want %q", id, view.Name, got.Status, err, want)
	}
}

func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("the error lacks %q: %v", part, err)
		}
	}
}

// recorder is a broker that counts messages by topic.
type recorder struct {
	down   atomic.Bool
	mu     sync.Mutex
	topics map[string]int
}

func newRecorder() *recorder { return &recorder{topics: map[string]int{}} }

func (r *recorder) Publish(topic string, messages ...*message.Message) error {
	if r.down.Load() {
		return errors.New("connection refused")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.topics[topic] += len(messages)
	return nil
}

func (*recorder) Close() error { return nil }

func (r *recorder) want(t *testing.T, topics map[string]int) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.topics, topics) {
		t.Errorf("published %v, want %v", r.topics, topics)
	}
}
