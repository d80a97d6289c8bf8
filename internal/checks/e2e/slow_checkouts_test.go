package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	viewadmin "github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
)

const slowCheckoutRole = "slow checkout"

type (
	slowCheckout struct {
		Order string
		Cents int64
	}
	slowSales struct{ Orders, Cents int64 }
)

// registerSlowCheckout registers a saga whose provider takes 200 ms, and declines each amount that ends in 0. The provider
// records its effects by their idempotency keys.
func registerSlowCheckout(app *daybook.App, provider *pgxpool.Pool) {
	call := func(effect string) func(context.Context, slowCheckout, saga.Invocation) (struct{}, error) {
		return func(ctx context.Context, s slowCheckout, call saga.Invocation) (struct{}, error) {
			time.Sleep(200 * time.Millisecond) // the provider's latency
			if effect == "charge" && s.Cents%10 == 0 {
				return struct{}{}, bus.Refuse("declined", errors.New("the card was declined"))
			}
			const record = `INSERT INTO effects VALUES ($1, $2, $3) ON CONFLICT (key) DO UPDATE SET calls = effects.calls + 1`
			_, err := provider.Exec(ctx, record, call.Key, s.Order, effect)
			return struct{}{}, err
		}
	}
	apptest.RegisterOrders(app)
	app.Project(apptest.OrderStatus, projection.View[string, slowSales]{
		Name: "sales", Version: 1, Events: apptest.Events, Folds: []projection.Fold[string, slowSales]{
			projection.On(func(e projection.Event[apptest.Placed]) string { return fmt.Sprint(e.Payload.Cents % 10) },
				func(s slowSales, e projection.Event[apptest.Placed]) slowSales {
					return slowSales{s.Orders + 1, s.Cents + e.Payload.Cents}
				}),
		},
	})
	app.Sagas(saga.Define(saga.Process[slowCheckout]{
		Name: "checkout", Version: 1, Events: apptest.Events,
		Start: saga.StartOn(func(e saga.Event[apptest.Placed]) slowCheckout { return slowCheckout{e.Stream.ID, e.Payload.Cents} }),
		Steps: []saga.Step[slowCheckout]{
			{Name: "reserve", Deadline: time.Hour, Do: saga.Call(call("reserve"), nil), Undo: saga.Call(call("release"), nil)},
			{Name: "charge", Deadline: time.Hour, Do: saga.Call(call("charge"), nil), Undo: saga.Call(call("refund"), nil)},
			{Name: "label", Do: saga.Call(call("label"), nil), Pivot: true},
			{Name: "ship", Do: saga.Send(func(s slowCheckout) (string, apptest.Ship) { return s.Order, apptest.Ship{} })},
		},
	}))
}

func runSlowCheckoutChild(ctx context.Context, w livetest.Worker) error {
	app := daybook.New(w.Pool, daybook.Config{})
	registerSlowCheckout(app, w.Pool)
	return app.Run(ctx)
}

func TestSlowCheckoutsPassTheirAuditThroughAKillAndRebuilds(t *testing.T) {
	testscale.Long(t)
	orders := testscale.N(20_000)
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `CREATE TABLE effects (key text PRIMARY KEY, id text, effect text, calls int DEFAULT 1)`)
	api := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { registerSlowCheckout(app, pool) }, daybook.API))
	spawn := func() *livetest.Process { return livetest.Spawn(t, livetest.Child{DB: pool, Role: slowCheckoutRole}) }
	leader := spawn()
	livetest.Until(t, pool, "the first process leads", `SELECT EXISTS (SELECT FROM daybook.segments WHERE consumer = 'commands' AND owner <> '')`)
	spawn()

	began := time.Now()
	var customers errgroup.Group
	for first := range 16 {
		customers.Go(func() error {
			for n := first + 1; n <= orders; n += 16 {
				if _, err := api.Send(t.Context(), strconv.Itoa(n), apptest.Place{Cents: int64(n)}); err != nil {
					return err
				}
			}
			return nil
		})
	}
	t.Cleanup(func() { _ = customers.Wait() }) // the test has reported its error, or has failed before
	views := viewadmin.New(pool, "")
	rebuilt := []string{apptest.OrderStatus.Name, "sales"}
	for part := 1; part <= 20; part++ {
		livetest.Until(t, pool, "more orders have ended", `SELECT count(ended_at) >= $1 FROM daybook.sagas`, orders*part/20)
		if part == 5 {
			for _, name := range rebuilt {
				livetest.Check(t, views.Rebuild(t.Context(), name))
			}
			leader.Kill()
			leader.Wait()
			spawn()
		}
	}
	livetest.Check(t, customers.Wait())
	for _, name := range rebuilt {
		livetest.Check(t, views.Wait(t.Context(), name, nil))
	}
	livetest.Check(t, apptest.WaitIdle(t, api))
	t.Logf("%d orders took %v, and %d calls were repeated", orders, time.Since(began).Round(time.Second),
		livetest.QueryValue[int](t, pool, `SELECT sum(calls - 1) FROM effects`))

	livetest.Exec(t, pool, `ANALYZE`)
	const wrongOrders = `
SELECT concat_ws(' ', n, s.state, v.status, e.effects) FROM generate_series(1, $1) n
  LEFT JOIN daybook.sagas s ON s.key = n::text LEFT JOIN readmodels.order_status v ON v.key = n::text
  LEFT JOIN (SELECT id, string_agg(effect, ',' ORDER BY effect) AS effects FROM effects GROUP BY id) e ON e.id = n::text
 WHERE concat_ws(' ', s.state, v.status, v.cents = n, e.effects) <>
       CASE WHEN n % 10 = 0 THEN 'compensated placed t release,reserve' ELSE 'completed shipped t charge,label,reserve' END LIMIT 10`
	if wrong := livetest.QueryColumn[string](t, pool, wrongOrders, orders); len(wrong) > 0 {
		t.Errorf("these orders are wrong: %q", wrong)
	}
	got := livetest.QueryValue[string](t, pool, `SELECT sum(orders) || ' ' || sum(cents) FROM readmodels.sales`)
	if want := fmt.Sprint(orders, orders*(orders+1)/2); got != want {
		t.Errorf("the view has %s orders and cents, want %s", got, want)
	}
}
