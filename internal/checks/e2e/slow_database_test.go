package e2e_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga/schedule"
)

// newDelayedPool returns a pool that connects to the database of direct through a local proxy. The proxy delays every
// response.
func newDelayedPool(t *testing.T, direct *pgxpool.Pool, delay time.Duration) *pgxpool.Pool {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	livetest.Check(t, err)
	cfg := direct.Config()
	network, address := pgconn.NetworkAddress(cfg.ConnConfig.Host, cfg.ConnConfig.Port)
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	t.Cleanup(func() { cancel(); listener.Close(); all.Wait() })
	all.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer client.Close()
				defer context.AfterFunc(ctx, func() { client.Close() })()
				if server, err := net.Dial(network, address); err == nil {
					all.Go(func() { _, _ = io.Copy(server, client); server.Close() })
					copyDelayed(client, server, delay)
				}
			})
		}
	})
	cfg.ConnConfig.Host, cfg.ConnConfig.Port, cfg.ConnConfig.Fallbacks = "127.0.0.1", uint16(listener.Addr().(*net.TCPAddr).Port), nil
	cfg.ConnConfig.TLSConfig = nil
	return livetest.Connect(t, cfg)
}

// copyDelayed writes each chunk a fixed time after reading it, so that the delays of a response's chunks do not add up.
func copyDelayed(to io.Writer, from io.Reader, delay time.Duration) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, 1024)
	go func() {
		defer close(chunks)
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			if chunks <- (chunk{bytes.Clone(buffer[:n]), time.Now().Add(delay)}); err != nil {
				return
			}
		}
	}()
	for c := range chunks {
		time.Sleep(time.Until(c.due)) // simulates network latency
		_, _ = to.Write(c.data)       // if the client has disconnected, the server connection closes too
	}
}

func TestZeroWaitQueryOnASlowDatabase(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	direct := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, direct, func(app *daybook.App) { apptest.RegisterOrders(app); app.Project(apptest.OrderStatus) }))
	current := apptest.PlaceOrder(t, app, "1").Token
	livetest.Check(t, apptest.WaitIdle(t, app))
	app.Close()
	missing := apptest.PlaceOrder(t, apptest.New(t, direct, withOrders), "2").Token

	waiter := projection.NewWaiter(newDelayedPool(t, direct, 100*time.Millisecond), projection.WaiterConfig{})
	api := newAPIClient(t, app)
	commandhttp.Query(api.API, "GET /view", commandhttp.Read[string]{
		Load: func(context.Context, *http.Request) (string, error) { return "current", nil },
		Wait: func(ctx context.Context, token eventstore.Token) error {
			return waiter.WaitFor(ctx, token, apptest.OrderStatus)
		},
	})
	api.want(http.StatusOK, "current", "GET /view", "", "Prefer", "wait=0", commandhttp.TokenHeader, current.String())
	api.want(http.StatusServiceUnavailable, "is out of date", "GET /view", "", "Prefer", "wait=0", commandhttp.TokenHeader, missing.String())
}

func TestAppWorksOnASlowDatabase(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	direct, broker := pgtest.New(t), apptest.NewRecorder()
	views := make([]projection.View[string, apptest.Order], 4)
	for i := range views {
		views[i] = apptest.StatusView(fmt.Sprint("view", i))
	}
	register := func(app *daybook.App) {
		apptest.RegisterOrders(app)
		for _, v := range views {
			app.Project(v)
		}
		app.Sagas(apptest.Checkout)
		app.Publish("orders", broker)
		app.Schedule(schedule.Job{Name: "tick", Cron: "*/5 * * * * *", Missed: schedule.Once, Run: func(ctx context.Context, f schedule.Firing) error {
			return f.Save(ctx, []byte("saved"))
		}})
	}
	previous := apptest.New(t, direct, register)
	livetest.Check(t, previous.Migrate(t.Context()))
	apptest.PlaceOrder(t, previous, "1")
	views[0].Version, views[0].CompatibleWith = 2, 1
	livetest.Check(t, apptest.New(t, direct, register).Migrate(t.Context()))

	var log livetest.LogBuffer
	pool := newDelayedPool(t, direct, 300*time.Millisecond)
	app := daybook.New(pool, daybook.Config{Logger: log.Logger()})
	register(app)
	until := func(what, sql string) {
		t.Helper()
		livetest.Eventually(t, what, func() bool { return livetest.QueryValue[bool](t, direct, sql) }, log.String)
	}
	ctx, stop := context.WithCancel(t.Context())
	result := make(chan error, 1)
	go func() { result <- app.Run(ctx) }()
	t.Cleanup(app.Close)

	var pages sync.WaitGroup
	defer pages.Wait()
	web, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Name: "ann", Role: console.Viewer}, nil
	}})
	livetest.Check(t, err)
	t.Cleanup(web.Close)
	pages.Go(func() {
		w := httptest.NewRecorder()
		if web.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil)); w.Code != http.StatusOK {
			t.Errorf("the console's first page has status %d:\n%s", w.Code, log.String())
		}
	})

	_, err = app.Enqueue(ctx, "2", apptest.Place{Cents: 500})
	livetest.Check(t, err)
	reply := apptest.PlaceOrder(t, app, "3")
	if got, err := views[1].Get(ctx, pool, "3", projection.AtLeast(reply.Token)); err != nil || got.Cents != 500 {
		t.Errorf("read after the token: %+v, %v", got, err)
	}
	livetest.Eventually(t, "the App is ready", func() bool {
		w := httptest.NewRecorder()
		app.Readiness().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
		return w.Code == http.StatusOK
	}, log.String)
	until("a job is done", "SELECT EXISTS (SELECT FROM daybook.schedule_firings WHERE state = 'done' AND attempt = 1)")
	until("the view has switched", "SELECT role = 'active' FROM daybook.projection_versions WHERE consumer = 'view0' AND version = 2")
	until("the sagas have shipped", "SELECT count(*) = 9 FROM daybook.events")
	until("the consumers have caught up", `SELECT min(floor) >= (SELECT max(position) FROM daybook.events) FROM daybook.segments
		WHERE (consumer, version) <> ('view0', 1)`)
	for _, v := range views {
		for id := 1; id <= 3; id++ {
			apptest.WantStatus(t, direct, v, strconv.Itoa(id), "shipped")
		}
	}
	broker.Want(t, map[string]int{"orders": 9})

	pages.Wait()
	stop()
	livetest.Check(t, <-result)
	if owned := livetest.QueryColumn[string](t, direct, "SELECT consumer FROM daybook.segments WHERE owner <> ''"); len(owned) > 0 {
		t.Errorf("the leases of %v were not released", owned)
	}
	if text := log.String(); strings.Contains(text, "deadline exceeded") {
		t.Errorf("a statement has timed out:\n%s", text)
	}
}
