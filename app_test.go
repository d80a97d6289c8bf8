package daybook_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// This file tests the life cycle of App. The tests of its features are in internal/checks/e2e.

func TestMain(m *testing.M) {
	livetest.RunChild(runOwner)
	goleak.VerifyTestMain(m)
}

// newDatabase returns a pool on a new database without events, and a function that drops the database. An application
// calls pgxpool.New instead.
func newDatabase() (pool *pgxpool.Pool, drop func()) {
	t := new(exampleTB)
	return pgtest.New(t), func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			cleanup()
		}
	}
}

// exampleTB implements the methods of testing.TB that pgtest calls, because an example has no *testing.T.
type exampleTB struct {
	testing.TB
	cleanups []func()
}

func (t *exampleTB) Helper()                  {}
func (t *exampleTB) Log(...any)               {}
func (t *exampleTB) Context() context.Context { return context.Background() }
func (t *exampleTB) Cleanup(f func())         { t.cleanups = append(t.cleanups, f) }

// Errorf fails the example by adding a line to its output.
func (t *exampleTB) Errorf(format string, args ...any) { fmt.Printf(format+"\n", args...) }
func (t *exampleTB) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func probe(h http.Handler) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
	return w
}

func wantProbes(t *testing.T, app *daybook.App, live, ready int) {
	t.Helper()
	if l, r := probe(app.Liveness()), probe(app.Readiness()); l.Code != live || r.Code != ready {
		t.Errorf("liveness %d, readiness %d %s, want %d and %d", l.Code, r.Code, r.Body, live, ready)
	}
}

func publishingTo(broker message.Publisher) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Publish("orders", broker)
	}
}

func TestRolesSplitTheWork(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, broker := pgtest.New(t), apptest.NewRecorder()
	api := apptest.Start(t, apptest.New(t, pool, publishingTo(nil), daybook.API))
	var h eventstore.Health
	livetest.Eventually(t, "a ready store is the only part", func() bool { // a query that takes a second adds one
		h = api.Health(t.Context())
		return len(h.Parts) == 1 && h.Ready
	}, func() string { return fmt.Sprintf("%+v", h) })
	token := apptest.PlaceOrder(t, api, "1").Token

	apptest.Start(t, apptest.New(t, pool, publishingTo(nil), daybook.Projections))
	if row, err := apptest.OrderStatus.Get(t.Context(), pool, "1", projection.AtLeast(token)); err != nil || row.Status != "placed" {
		t.Fatalf("without the Sagas role: got %+v, %v; want status placed", row, err)
	}
	apptest.Start(t, apptest.New(t, pool, publishingTo(broker), daybook.Sagas, daybook.Messaging))
	livetest.Check(t, apptest.WaitIdle(t, api))
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")
	broker.Want(t, map[string]int{"orders": 3})
}

func TestShutdownFinishesRequestsBeforeWorkersStop(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	wantProbes(t, app, 200, 503)

	ctx, terminate := context.WithCancel(t.Context())
	address, draining := make(chan string, 1), make(chan struct{})
	server := &http.Server{
		Addr:        "127.0.0.1:0",
		BaseContext: func(l net.Listener) context.Context { address <- l.Addr().String(); return t.Context() },
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			wantProbes(t, app, 200, 200)
			terminate()
			<-draining
			wantProbes(t, app, 200, 503)
			_, err := app.Send(r.Context(), "1", apptest.Place{Cents: 500})
			fmt.Fprint(w, errors.Join(err, apptest.WaitIdle(t, app)))
		}),
	}
	server.RegisterOnShutdown(func() { close(draining) })
	var body []byte
	livetest.Check(t, app.Run(ctx, daybook.Serve(server), func(context.Context) error {
		response, err := http.Get("http://" + <-address)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
		return err
	}))
	if string(body) != "<nil>" {
		t.Errorf("the request in flight failed: %s", body)
	}
	apptest.WantStatus(t, pool, apptest.OrderStatus, "1", "shipped")
	wantProbes(t, app, 503, 503)
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.segments WHERE expires_at > clock_timestamp()"); n != 0 {
		t.Errorf("%d leases are still held", n)
	}
	_, err := app.Send(t.Context(), "2", apptest.Place{Cents: 500})
	apptest.WantError(t, err, "the App has stopped")
	apptest.WantError(t, app.Run(t.Context()), "already called")
}

func TestFailedTaskStopsTheApp(t *testing.T) {
	t.Parallel()
	taken := httptest.NewServer(nil)
	defer taken.Close()
	app := apptest.New(t, pgtest.New(t), func(*daybook.App) {})
	address := taken.Listener.Addr().String()
	err := app.Run(t.Context(), daybook.Serve(&http.Server{Addr: address}), func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	})
	apptest.WantError(t, err, address)
}

func TestCloseStoresSnapshotsAndStopsRun(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App) { apptest.RegisterOrders(app) }
	for i, app := range []*daybook.App{apptest.New(t, pool, register), apptest.Start(t, apptest.New(t, pool, register))} {
		apptest.PlaceOrder(t, app, strconv.Itoa(i))
		app.Close()
		wantProbes(t, app, 503, 503)
		if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.stream_snapshots"); n != i+1 {
			t.Errorf("%d snapshots, want %d", n, i+1)
		}
	}
}

func TestBrokerOutageFailsReadinessOfWorkersOnly(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for state, roles := range map[string][]daybook.Role{"degraded": nil, "unavailable": {daybook.Workers}} {
		broker := apptest.NewRecorder()
		broker.Down.Store(true)
		app := apptest.Start(t, apptest.New(t, pgtest.New(t), publishingTo(broker), roles...))
		apptest.PlaceOrder(t, app, "1")
		var h eventstore.Health
		livetest.Eventually(t, "health names the outage", func() bool {
			h = app.Health(t.Context())
			return strings.Contains(h.Reason, "connection refused")
		})
		if h.State != state || h.Ready != (roles == nil) {
			t.Errorf("roles %v: %+v, want %s", roles, h, state)
		}
		if body := probe(app.Readiness()).Body.String(); strings.Contains(body, "connection refused") {
			t.Errorf("readiness shows an error text: %s", body)
		}
		broker.Down.Store(false)
		livetest.Eventually(t, "the App recovers", func() bool { return app.Health(t.Context()).State == "running" })
	}
}
