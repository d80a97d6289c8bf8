//go:build unix

package failover

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// Each order starts a saga, which bills it in a local step and ships it with a queued command. No decision refuses a
// duplicate, so a repeated effect is a second event.
type (
	order  struct{ Number int64 }
	bill   order
	ship   order
	placed order
	booked order
)

var (
	shopEvents = eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"), eventstore.TypeOf[booked]("book.booked"))
	// effects counts the events of each category.
	effects = projection.View[string, int64]{Name: "effects", Version: 1, Events: shopEvents, Folds: []projection.Fold[string, int64]{
		countByCategory[placed](), countByCategory[booked](),
	}}
)

func countByCategory[E any]() projection.Fold[string, int64] {
	return projection.On(func(e projection.Event[E]) string { return e.Stream.Category }, func(n int64, _ projection.Event[E]) int64 { return n + 1 })
}

func counter[E any](app *daybook.App, category, event string) *aggregate.Repository[int, E] {
	return daybook.Aggregate(app, aggregate.Define(category, func(n int, _ E) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[E](event))))
}

func registerShop(app *daybook.App) {
	daybook.Command(app, "order.place", counter[placed](app, "order", "order.placed"), func(c order, _ int) ([]placed, error) { return []placed{placed(c)}, nil })
	daybook.Command(app, "order.bill", counter[booked](app, "bills", "book.booked"), func(c bill, _ int) ([]booked, error) { return []booked{booked(c)}, nil })
	parcels := counter[booked](app, "parcels", "book.booked")
	daybook.Handle(app, "order.ship", func(ctx context.Context, id string, c ship) (bus.Reply, error) {
		_, err := parcels.Handle(ctx, id, func(int) ([]booked, error) { return []booked{booked(c)}, nil })
		return bus.Reply{}, err
	}, bus.CallsOut())
	app.Project(effects)
	book := func(o order) string { return strconv.FormatInt(o.Number%50, 10) }
	app.Sagas(saga.Define(saga.Process[order]{
		Name: "sale", Version: 1, Events: shopEvents,
		Start: saga.StartOn(func(e saga.Event[placed]) order { return order(e.Payload) }),
		Steps: []saga.Step[order]{
			{Name: "bill", Do: saga.Send(func(o order) (string, bill) { return book(o), bill(o) }), Pivot: true},
			{Name: "ship", Do: saga.Send(func(o order) (string, ship) { return book(o), ship(o) })},
		},
	}))
}

// sender is an App or Shards.
type sender interface {
	Send(context.Context, string, any, ...bus.SendOption) (bus.Reply, error)
	Enqueue(context.Context, string, any, ...bus.SendOption) (uuid.UUID, error)
}

// place sends an order with a key. Every fourth order is queued.
func place(ctx context.Context, to sender, number int64) (err error) {
	if id := strconv.FormatInt(number, 10); number%4 == 0 {
		_, err = to.Enqueue(ctx, id, order{number}, bus.WithKey(id))
	} else {
		_, err = to.Send(ctx, id, order{number}, bus.WithKey(id))
	}
	return err
}

// writers place orders with the numbers from 1. Each repeats its order until it is acknowledged, and never afterwards.
type writers struct {
	t                  *testing.T
	ctx                context.Context
	stop               func() // waits until every order is acknowledged
	sent, acknowledged atomic.Int64

	mu       sync.Mutex
	failures map[string]error // by text
	last     time.Time        // of an acknowledgement
	gap      time.Duration
}

func startWriters(ctx context.Context, t *testing.T, to sender, n int) *writers {
	const pause = 50 * time.Millisecond
	w := &writers{t: t, ctx: ctx, failures: map[string]error{}, last: time.Now()}
	ctx, cancel := context.WithTimeout(ctx, 8*time.Minute)
	sending, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	w.stop = func() { stop(); running.Wait(); cancel() }
	t.Cleanup(w.stop)
	for range n {
		running.Go(func() {
			for backoff.Sleep(sending, pause) {
				for number := w.sent.Add(1); !w.record(place(ctx, to, number)); {
					if !backoff.Sleep(ctx, pause) {
						return
					}
				}
			}
		})
	}
	return w
}

func (w *writers) record(err error) (acknowledged bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.failures[err.Error()] = err
		return false
	}
	w.gap, w.last = max(w.gap, time.Since(w.last)), time.Now()
	w.acknowledged.Add(1)
	return true
}

// advance waits for more acknowledgements. It returns the longest time between two since its previous call.
func (w *writers) advance(orders int64) (gap time.Duration) {
	w.t.Helper()
	want := w.acknowledged.Load() + orders
	livetest.Eventually(w.t, "more orders are acknowledged", func() bool { return w.acknowledged.Load() >= want },
		func() string { return fmt.Sprintf("%.4000v", errors.Join(w.takeFailures()...)) })
	w.mu.Lock()
	defer w.mu.Unlock()
	gap, w.gap = w.gap, 0
	return gap.Round(100 * time.Millisecond)
}

func (w *writers) takeFailures() (all []error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, err := range w.failures {
		all = append(all, err)
	}
	clear(w.failures)
	return all
}

// wantOnly checks that the failures since its previous call match allowed, and reports whether there were any. A nil
// error allows none.
func (w *writers) wantOnly(allowed error) (failed bool) {
	w.t.Helper()
	failures := w.takeFailures()
	for _, err := range failures {
		if !errors.Is(err, allowed) {
			w.t.Errorf("a writer got %q, want %v", err, allowed)
		}
	}
	return len(failures) > 0
}

// wantExact checks that each order was placed, billed and shipped once, and that its saga has completed. All writers of
// the App must have stopped.
func (w *writers) wantExact(app *daybook.App, pool *pgxpool.Pool, tenant string) {
	t, want := w.t, w.sent.Load()
	t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, 3*timeout)
	defer cancel()
	check(t, app.WaitIdle(ctx))
	pool.Reset() // it may hold connections to a killed server
	for _, category := range []string{"order", "bills", "parcels"} {
		var events, distinct int64
		check(t, pool.QueryRow(ctx, "SELECT count(*), count(DISTINCT data) FROM daybook.events WHERE starts_with(stream_id, $1)",
			category+"-"+tenant).Scan(&events, &distinct))
		if viewed, err := effects.Get(ctx, pool, category); events != want || distinct != want || viewed != want {
			t.Errorf("%s %s: got %d events for %d orders and %d in the view (%v), want %d", tenant, category, events, distinct, viewed, err, want)
		}
	}
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.sagas WHERE state <> 'completed' OR run > 1"); n > 0 {
		t.Errorf("%d sagas are incomplete or ran again", n)
	}
}
