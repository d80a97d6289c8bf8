package tenants

import (
	"bufio"
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

// liveClient reads a live view as a browser does.
type liveClient struct {
	t      *testing.T
	url    string
	lastID string
	lines  *bufio.Scanner
}

// connect returns the status of a new request.
func (c *liveClient) connect(tenant string) int {
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, c.url, nil)
	livetest.Check(c.t, err)
	r.Header = http.Header{"Accept": {"text/event-stream"}, "Last-Event-Id": {c.lastID}, "Tenant": {tenant}}
	response, err := http.DefaultClient.Do(r)
	livetest.Check(c.t, err)
	c.t.Cleanup(func() { _ = response.Body.Close() })
	c.lines = bufio.NewScanner(response.Body)
	return response.StatusCode
}

// next returns the data of the next event, or "" at the end of the stream.
func (c *liveClient) next() (data string) {
	for c.lines.Scan() {
		if text, found := strings.CutPrefix(c.lines.Text(), "data: "); found {
			data = text
		} else if id, found := strings.CutPrefix(c.lines.Text(), "id: "); found {
			c.lastID = id
			return data
		}
	}
	return ""
}

func TestLiveViewsAndTokensFollowAMove(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := apptest.StatusView("status")
	pools := shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	s, acme := moveStart(t, pools, moveConfig(t), func(app *daybook.App) {
		shardsOrders(app)
		app.Project(view)
	})
	tenantOf := func(r *http.Request) string { return r.Header.Get("Tenant") }
	handler, err := s.Handler(tenantOf, func(app *daybook.App, pool *pgxpool.Pool) (http.Handler, error) {
		store, err := app.Open(acme)
		if err != nil {
			return nil, err
		}
		api, err := commandhttp.New(commandhttp.Config{
			Bus: app.Bus(), Tokens: commandhttp.Tokens{Epoch: store.Epoch(), Partitions: store.Partitions()},
			Caller: func(r *http.Request) (commandhttp.Caller, error) { return commandhttp.Caller{Tenant: tenantOf(r)}, nil },
		})
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { api.Close() })
		commandhttp.Query(api, "GET /order", commandhttp.Read[apptest.Order]{
			Load: func(ctx context.Context, _ *http.Request) (apptest.Order, error) { return view.Get(ctx, pool, "1") },
			Wait: func(ctx context.Context, token eventstore.Token) error {
				return projection.NewWaiter(pool, projection.WaiterConfig{}).WaitFor(ctx, token, view)
			},
		})
		commandhttp.Query(api, "GET /plain", commandhttp.Read[apptest.Order]{
			SQLReads: commandhttp.NoSQL,
			Load:     func(ctx context.Context, _ *http.Request) (apptest.Order, error) { return view.Get(ctx, pool, "1") },
		})
		mux := http.NewServeMux()
		mux.Handle("/order", api)
		mux.Handle("/plain", api)
		mux.Handle("/live", viewhttp.NewHandler(view, pool, func(*http.Request) (string, error) { return "1", nil }))
		return mux, nil
	})
	livetest.Check(t, err)
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	placed, err := s.Send(acme, "1", apptest.Place{Cents: 5})
	livetest.Check(t, err)
	_, err = view.Get(acme, pools["s1"], "1", projection.AtLeast(placed.Token))
	livetest.Check(t, err)

	const unavailable = `{"kind":"unavailable"}`
	browser := &liveClient{t: t, url: server.URL + "/live"}
	wantEvents := func(connect bool, events ...string) {
		t.Helper()
		if connect && browser.connect("acme") != http.StatusOK {
			t.Fatal("a browser would give up the stream")
		}
		for _, want := range events {
			if got := browser.next(); !strings.Contains(got, want) || want == "" && got != "" {
				t.Fatalf("got the event %q, want %q", got, want)
			}
		}
	}
	wantEvents(true, "placed")
	livetest.Exec(t, pools["s1"], `UPDATE daybook.tenants SET state = 'leaving'`)
	wantEvents(false, unavailable, "")
	livetest.Eventually(t, "the process has noticed the pause", func() bool {
		_, _, err := s.For(acme)
		return errors.Is(err, eventstore.ErrTenantMoved)
	})
	wantEvents(true, unavailable, "")
	livetest.Exec(t, pools["s1"], `UPDATE daybook.tenants SET state = 'active'`)
	wantEvents(true, "placed")
	livetest.Check(t, s.Move(acme, "acme", "s2"))
	wantEvents(false, unavailable, "")
	wantEvents(true, "placed")
	paid, err := s.Send(acme, "1", apptest.Pay{})
	livetest.Check(t, err)
	wantEvents(false, "paid")

	mark := placed.Token.Marks()[0]
	mark.Position = eventstore.PositionAt(1_000_000)
	for name, c := range map[string]struct {
		tokens []eventstore.Token
		want   int
	}{
		"the source's":            {[]eventstore.Token{placed.Token}, http.StatusOK},
		"both shards'":            {[]eventstore.Token{placed.Token, paid.Token}, http.StatusOK},
		"another history's":       {[]eventstore.Token{paid.Token, eventstore.MakeToken(uuid.New(), placed.Token.Marks()...)}, http.StatusGone},
		"beyond the source's log": {[]eventstore.Token{eventstore.MakeToken(placed.Token.Epoch(), mark)}, http.StatusGone},
	} {
		r := httptest.NewRequest(http.MethodGet, "/order", nil)
		r.Header.Set("Tenant", "acme")
		r.Header.Set("Prefer", "wait=30")
		for _, token := range c.tokens {
			r.Header.Add(commandhttp.TokenHeader, token.String())
		}
		w := httptest.NewRecorder()
		if handler.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s token: got %d, want %d: %s", name, w.Code, c.want, w.Body)
		}
		r.URL.Path = "/plain"
		w = httptest.NewRecorder()
		if handler.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s token without a Wait: got %d, want %d: %s", name, w.Code, c.want, w.Body)
		}
	}
	livetest.Check(t, s.Add(acme, "native", "s2"))
	_, err = view.Get(daybook.WithTenant(acme, "native"), pools["s2"], "1", projection.AtLeast(placed.Token))
	wantIs(t, err, eventstore.ErrHistory)

	livetest.Check(t, s.Apps()["s2"].Tenants().Suspend(acme, "acme", "test", "unpaid"))
	wantEvents(false, "")
	for _, tenant := range []string{"acme", "nobody", ""} {
		if got := browser.connect(tenant); got != http.StatusForbidden {
			t.Errorf("tenant %q: got %d, want 403", tenant, got)
		}
	}
	direct := httptest.NewRecorder()
	viewhttp.NewHandler(view, pools["s2"], func(*http.Request) (string, error) { return "1", nil }).
		ServeHTTP(direct, httptest.NewRequestWithContext(daybook.WithTenant(acme, "nobody"), http.MethodGet, "/", nil))
	if direct.Code != http.StatusForbidden {
		t.Errorf("an unknown tenant without Shards: got %d, want 403", direct.Code)
	}
}
