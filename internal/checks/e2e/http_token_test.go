package e2e_test

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
	"github.com/daybook-go/daybook/projection/window"
)

type loadFunc = func(context.Context, *http.Request) (any, error)

func (client apiClient) query(path string, load loadFunc) {
	commandhttp.Query(client.API, "GET "+path, commandhttp.Read[any]{Load: load, SQLReads: commandhttp.NoSQL})
}

// No worker runs until the last subtests, so every asynchronous read model is behind the token.
func TestReadsTakeTheTokenOfTheirRequest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type payListed struct{}
	const header = commandhttp.TokenHeader
	pool := pgtest.New(t)
	view := apptest.OrderStatus
	inline := apptest.StatusView("inline_status")
	inline.Inline = true
	hourly := window.New(window.Config[int]{
		Name: "hourly", Version: 1, Events: apptest.Events, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[apptest.Placed]) (string, time.Time) { return "all", e.RecordedAt },
			func(n int, _ projection.Event[apptest.Placed]) (int, error) { return n + 1, nil },
		)},
	})
	var log livetest.LogBuffer
	app := daybook.New(pool, daybook.Config{Logger: log.Logger()})
	t.Cleanup(app.Close)
	orders := apptest.RegisterOrders(app)
	app.Sagas(apptest.Checkout)
	app.Project(view, inline, hourly, projection.Projection{Name: "lookup", Version: 1, Reads: []string{view.Name}, ForeignTables: true, Inline: true, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, tx pgx.Tx, _ projection.Event[apptest.Shipped]) error {
			_, err := view.Count(ctx, tx, projection.Query{})
			return err
		}),
	}})
	daybook.Handle(app, "order.pay_listed", func(ctx context.Context, id string, _ payListed) (bus.Reply, error) {
		result, err := orders.Handle(ctx, "other", func(apptest.Order) ([]apptest.Event, error) {
			_, err := view.Get(ctx, pool, id)
			return []apptest.Event{apptest.Paid{}}, err
		}, aggregate.Exclusive())
		return bus.Reply{Token: result.Token}, err
	})
	livetest.Check(t, app.Migrate(t.Context()))
	gate, err := admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, InitialConcurrency: 1, MaxWaitNormal: time.Minute})
	livetest.Check(t, err)
	api, err := commandhttp.New(commandhttp.Config{
		Bus: app.Bus(), Caller: commandhttp.Anonymous, Operations: app.Queue(), Gate: gate, Logger: log.Logger(),
		Patience: livetest.Timeout, MaxPatience: livetest.Timeout, Time: livetest.Timeout,
	})
	livetest.Check(t, err)
	t.Cleanup(api.Close)
	commandhttp.Command(api, "POST /ship/{id}", commandhttp.Endpoint[apptest.Ship]{To: pathID[apptest.Ship]})
	commandhttp.Command(api, "POST /pay/{id}", commandhttp.Endpoint[payListed]{To: pathID[payListed]})
	earlier, err := app.Send(t.Context(), "earlier", apptest.Pay{})
	livetest.Check(t, err)
	written := apptest.PlaceOrder(t, app, "1").Token
	token := written.String()
	impatient := []string{header, token, "Prefer", "wait=0"}

	get := func(ctx context.Context, _ *http.Request) (any, error) { return view.Get(ctx, pool, "1") }
	priced := projection.Query{Where: map[string]any{"cents": 500}}
	count := func(ctx context.Context, _ *http.Request) (any, error) { return view.Count(ctx, pool, priced) }
	reads := []struct {
		path, fresh string
		load        loadFunc
	}{
		{"/get", "500", get},
		{"/count", "1", count},
		{"/request-context", "500", func(_ context.Context, r *http.Request) (any, error) { return get(r.Context(), r) }},
		{"/find", "500", func(ctx context.Context, _ *http.Request) (any, error) { return view.Find(ctx, pool, priced) }},
		{"/sum", "500", func(ctx context.Context, _ *http.Request) (any, error) {
			var cents int64
			return &cents, view.Sum(ctx, pool, priced, "cents", &cents)
		}},
		{"/all", "500", func(ctx context.Context, _ *http.Request) (any, error) {
			for row, err := range view.All(ctx, pool) {
				return row, err
			}
			return nil, nil
		}},
		{"/watch", "500", func(ctx context.Context, _ *http.Request) (any, error) {
			for row, err := range view.Watch(ctx, pool, "1") {
				return row, err
			}
			return nil, nil
		}},
		{"/window", "1", func(ctx context.Context, _ *http.Request) (any, error) {
			return hourly.Count(ctx, pool, projection.Query{})
		}},
		{"/saga", `"1"`, func(ctx context.Context, _ *http.Request) (any, error) {
			return daybook.ReadSaga[any](ctx, app, "checkout", "1")
		}},
		{"/older-token", "500", func(ctx context.Context, _ *http.Request) (any, error) {
			return view.Get(ctx, pool, "1", projection.AtLeast(earlier.Token))
		}},
		{"/transaction", "500", func(ctx context.Context, _ *http.Request) (row any, err error) {
			err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) (err error) {
				row, err = view.Get(ctx, tx, "1")
				return err
			})
			return row, err
		}},
		{"/sql", "500", func(ctx context.Context, _ *http.Request) (any, error) {
			if err := projection.NewWaiter(pool, projection.WaiterConfig{}).WaitForRequest(ctx, view); err != nil {
				return nil, errors.New("an error that hides its cause")
			}
			var cents int64
			return &cents, pool.QueryRow(ctx, `SELECT cents FROM readmodels.order_status WHERE key = '1'`).Scan(&cents)
		}},
		{"/concurrent", "done", func(ctx context.Context, r *http.Request) (any, error) {
			var group errgroup.Group
			for range 3 {
				group.Go(func() error {
					_, err := get(ctx, r)
					return err
				})
			}
			return "done", group.Wait()
		}},
	}
	run := func(name string, f func(*testing.T, apiClient)) {
		t.Run(name, func(t *testing.T) { f(t, apiClient{api, t}) })
	}
	for _, read := range reads {
		apiClient{api, t}.query(read.path, read.load)
	}

	run("timeout", func(_ *testing.T, client apiClient) {
		for _, read := range reads {
			client.want(503, "problem:stale", "GET "+read.path, "", impatient...)
		}
		client.want(503, "problem:stale", "POST /pay/1", "{}", append(impatient, commandhttp.KeyHeader, "pay")...)
		client.want(410, "other-history", "GET /get", "", header, eventstore.MakeToken(uuid.New(), written.Marks()...).String())
	})
	run("lenient", func(t *testing.T, client apiClient) {
		h := client.want(200, "0", "GET /count", "", header, token, "Prefer", "wait=0, handling=lenient")
		if h.Get(commandhttp.LagHeader) == "" || h.Get("Etag") != "" || h.Get("Preference-Applied") != "wait=0, handling=lenient" {
			t.Errorf("the headers do not show a stale response: %v", h)
		}
	})
	run("the program's choice wins", func(_ *testing.T, client apiClient) {
		commandhttp.Query(api, "GET /no-wait", commandhttp.Read[any]{Load: count, Wait: commandhttp.NoWait})
		client.query("/brief", func(ctx context.Context, _ *http.Request) (any, error) {
			return view.Count(ctx, pool, priced, projection.Within(time.Millisecond), projection.Lenient())
		})
		client.query("/fallback", func(ctx context.Context, r *http.Request) (any, error) {
			row, err := view.Get(ctx, pool, "1", projection.AtLeast(written), projection.Within(time.Millisecond))
			if err != nil {
				return count(ctx, r)
			}
			return row, nil
		})
		for _, path := range []string{"/no-wait", "/brief", "/fallback"} {
			client.want(200, "0", "GET "+path, "", header, token)
		}
	})
	run("nothing to wait for", func(t *testing.T, client apiClient) {
		other := pgtest.New(t)
		livetest.Check(t, projector.Install(t.Context(), other, view))
		var kept context.Context
		client.query("/other-store", func(ctx context.Context, _ *http.Request) (any, error) { return view.Count(ctx, other, priced) })
		client.query("/inline", func(ctx context.Context, _ *http.Request) (any, error) { return inline.Get(ctx, pool, "1") })
		client.query("/aggregate", func(ctx context.Context, _ *http.Request) (any, error) {
			kept = context.WithoutCancel(ctx)
			return orders.Load(ctx, "1")
		})
		client.want(200, "0", "GET /other-store", "", impatient...)
		client.want(200, "500", "GET /inline", "", impatient...)
		client.want(200, "500", "GET /aggregate", "", impatient...)
		client.want(204, "", "POST /ship/other", "{}", append(impatient, commandhttp.KeyHeader, "ship")...) // its inline handler reads the view
		_, err := count(kept, nil)
		livetest.Check(t, err)
	})
	run("a role that cannot wait", func(t *testing.T, client apiClient) {
		limited := livetest.RuntimeRole(t, pool, "daybook", "GRANT USAGE ON SCHEMA readmodels", "GRANT SELECT ON ALL TABLES IN SCHEMA readmodels")
		livetest.Exec(t, pool, "REVOKE SELECT ON daybook.checkpoints FROM "+pgsql.Quote(limited.Config().ConnConfig.User))
		tx, err := limited.Begin(t.Context())
		livetest.Check(t, err)
		defer func() { livetest.Check(t, tx.Rollback(t.Context())) }()
		client.query("/role", func(ctx context.Context, _ *http.Request) (any, error) { return view.Count(ctx, limited, priced) })
		client.query("/role-tx", func(ctx context.Context, _ *http.Request) (any, error) { return view.Count(ctx, tx, priced) })
		for _, path := range []string{"/role", "/role-tx"} {
			client.want(500, "problem:fault", "GET "+path, "", impatient...)
			client.want(200, "0", "GET "+path, "")
		}
		if got := strings.Count(log.String(), "grants of a reader"); got != 2 {
			t.Errorf("the log has the remedy %d times, want 2:\n%s", got, log.String())
		}
	})
	run("paused", func(t *testing.T, client apiClient) {
		const setState = `UPDATE daybook.consumers SET state = $1 WHERE consumer = 'order_status'`
		livetest.Exec(t, pool, setState, "paused")
		defer livetest.Exec(t, pool, setState, "running")
		client.want(503, "problem:stopped", "GET /get", "", header, token)
		live := viewhttp.NewHandler(view, pool, func(*http.Request) (string, error) { return "1", nil })
		live.Logger = log.Logger()
		for token, want := range map[string]string{
			token: `"stopped"`, "nonsense": "Bad Request", eventstore.MakeToken(uuid.New(), written.Marks()...).String(): "Gone",
		} {
			wantFirstEvent(t, live, token, want)
		}
	})
	run("fresh", func(t *testing.T, client apiClient) {
		// This transaction holds back the safe head, but only for later writes than the token's.
		tx, err := pool.Begin(t.Context())
		livetest.Check(t, err)
		_, err = app.WithTx(tx).Send(t.Context(), "uncommitted", apptest.Pay{})
		livetest.Check(t, err)
		admitted := gate.Stats().Admitted
		wait := make(chan struct{})
		go func() {
			defer close(wait)
			client.want(200, "500", "GET /get", "", header, token)
		}()
		livetest.Eventually(t, "the waiting request gives up its slot", func() bool {
			stats := gate.Stats()
			return stats.Admitted > admitted && stats.Running == 0
		})
		livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
		<-wait
		livetest.Check(t, tx.Rollback(t.Context()))
		for _, read := range reads {
			client.want(200, read.fresh, "GET "+read.path, "", header, token)
		}
		client.want(204, "", "POST /pay/1", "{}", header, token, commandhttp.KeyHeader, "pay")
		live := viewhttp.NewHandler(view, pool, func(*http.Request) (string, error) { return "1", nil })
		wantFirstEvent(t, live, token, "500")
	})
}

// wantFirstEvent checks the first data of a live view, or the text of its refusal.
func wantFirstEvent(t *testing.T, live http.Handler, token, want string) {
	t.Helper()
	server := httptest.NewServer(live)
	defer server.Close()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	livetest.Check(t, err)
	r.Header.Set(commandhttp.TokenHeader, token)
	response, err := server.Client().Do(r)
	livetest.Check(t, err)
	defer response.Body.Close()
	line := ""
	for lines := bufio.NewScanner(response.Body); !strings.HasPrefix(line, "data:") && lines.Scan(); {
		line = lines.Text()
	}
	if !strings.Contains(line, want) {
		t.Errorf("the live view begins with %q, want %q", line, want)
	}
}
