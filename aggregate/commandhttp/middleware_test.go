package commandhttp_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

const withKey = commandhttp.KeyHeader + ": k"

type routeFunc = func(w http.ResponseWriter, r *http.Request) error

// serveRoute serves one handler behind the middleware, at every path. A panic becomes 500, as in most routers.
func (f *fixture) serveRoute(t testing.TB, routes commandhttp.Routes, serve routeFunc) {
	inner := f.api.Middleware(routes)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := serve(w, r); err != nil {
			f.api.WriteError(w, r, err)
		}
	}))
	f.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if v := recover(); v != nil {
				f.api.WriteError(w, r, fmt.Errorf("panic: %v", v))
			}
		}()
		inner.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		f.api.Close()
		f.server.Client().CloseIdleConnections()
		f.server.Close()
	})
}

// depositTo is a handler that deposits one cent.
func (f *fixture) depositTo(id string) routeFunc {
	return func(_ http.ResponseWriter, r *http.Request) error {
		_, err := f.bus.Send(r.Context(), deposit{ID: id, Cents: 1})
		return err
	}
}

func (f *fixture) wantBalances(t testing.TB, want map[string]int64) {
	t.Helper()
	for id, cents := range want {
		if got := f.load(t, id).State.Balance; got != cents {
			t.Errorf("account %s has %d cents, want %d", id, got, cents)
		}
	}
}

// wantFinding checks that the log has the finding with the code, or none if the code is empty.
func (f *fixture) wantFinding(t testing.TB, code string) {
	t.Helper()
	if log := f.log.String(); code == "" && strings.Contains(log, "code=") || code != "" && !strings.Contains(log, "code="+code) {
		t.Errorf("want the finding %q, got the log:\n%s", code, log)
	}
}

// wantCovered checks that the token of a response has reached the last event of each account.
func (f *fixture) wantCovered(t testing.TB, h http.Header, ids ...string) {
	t.Helper()
	token, err := eventstore.ParseToken(h.Get(commandhttp.TokenHeader))
	if err != nil {
		t.Fatal(err)
	}
	reached := map[int]eventstore.Position{}
	for _, m := range token.Marks() {
		reached[m.Partition] = m.Position
	}
	for _, id := range ids {
		for e, err := range f.store.ReadStream(t.Context(), accountType.Stream(id), eventstore.Range{}) {
			if err != nil || e.Position.After(reached[e.Partition]) {
				t.Errorf("the token %v does not cover version %d of account %s: %v", token.Marks(), e.Version, id, err)
			}
		}
	}
}

func TestMiddlewareSharesKeysWithTheEndpoints(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		if r.URL.Path == "/own" {
			return f.depositTo("a")(w, r)
		}
		f.api.ServeHTTP(w, r)
		return nil
	})
	first := f.send(t, "POST", "/accounts/a/deposits", `{"cents":1}`, withKey, "X-Actor: ada")
	first.expect(t, 201, nil)
	again := f.send(t, "POST", "/own", "", withKey, "X-Actor: ada")
	if again.header.Get(commandhttp.ReplayedHeader) != "true" {
		t.Errorf("a retry through the other router is not a replay: %+v", again)
	}
	f.wantCovered(t, first.header, "a")
	f.wantCovered(t, again.header, "a")
	f.send(t, "POST", "/own", "", withKey, "X-Actor: bob").expect(t, 200, nil)
	f.wantBalances(t, map[string]int64{"a": 2})
	f.wantFinding(t, "")
}

func TestMiddlewareOnRoutesWithoutCallerOrKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		routes  commandhttp.Routes
		headers []string
		status  int
		balance int64 // after two requests
	}{
		"a key is required":       {commandhttp.Routes{SQLReads: commandhttp.NoSQL}, nil, 400, 0},
		"a key is optional":       {commandhttp.Routes{Key: commandhttp.KeyOptional, SQLReads: commandhttp.NoSQL}, nil, 200, 2},
		"an optional key applies": {commandhttp.Routes{Key: commandhttp.KeyOptional, SQLReads: commandhttp.NoSQL}, []string{withKey}, 200, 1},
		"a key is malformed":      {commandhttp.Routes{SQLReads: commandhttp.NoSQL}, []string{withKey + "§2"}, 400, 0},
		"a caller is required":    {commandhttp.Routes{SQLReads: commandhttp.NoSQL}, []string{withKey, "X-Actor: stranger"}, 401, 0},
		"a route is public":       {commandhttp.Routes{Public: true, SQLReads: commandhttp.NoSQL}, []string{withKey, "X-Actor: stranger"}, 200, 1},
		"a token is malformed":    {commandhttp.Routes{SQLReads: commandhttp.NoSQL}, []string{withKey, commandhttp.TokenHeader + ": nonsense"}, 200, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newUnservedFixture(t, nil)
			f.serveRoute(t, c.routes, f.depositTo("a"))
			for range 2 {
				f.send(t, "POST", "/", "", c.headers...).expect(t, c.status, nil)
			}
			f.wantBalances(t, map[string]int64{"a": c.balance})
		})
	}
}

func TestMiddlewareFailsAQueryWithAMalformedToken(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(http.ResponseWriter, *http.Request) error { return nil })
	for _, method := range []string{"GET", "POST"} {
		f.send(t, method, "/", "").expect(t, 200, nil)
		f.send(t, method, "/", "", commandhttp.TokenHeader+": nonsense").expect(t, 400, map[string]any{"field": commandhttp.TokenHeader})
	}
}

func TestProblemOfAHandlersError(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 30))
		if err != nil {
			return err
		}
		c, err := commandhttp.DecodeJSON[withdraw](body)
		if err != nil {
			return err
		}
		c.ID = "a"
		if _, err := f.bus.Send(r.Context(), c); err != nil {
			if c.Cents == 1 && r.URL.Path == "/first" && !errors.Is(err, errFunds) {
				t.Errorf("the handler got %v, want errFunds", err)
			}
			return fmt.Errorf("a secret of the handler: %w", err)
		}
		return nil
	})
	for body, status := range map[string]int{
		`{"cents":1}`: 422, `{"cents":2000000}`: 422, `{"cents":0}`: 422, `{"cents":"1"}`: 400, `{"cents":2,"note":"\u0000"}`: 400,
		strings.Repeat(" ", 31): 413,
	} {
		for _, path := range []string{"/first", "/again"} {
			got := f.send(t, "POST", path, body, fmt.Sprintf("%s%x", withKey, body))
			if got.expect(t, status, nil); strings.Contains(got.text, "secret") {
				t.Errorf("the client sees the handler's text: %s", got.text)
			}
		}
	}
	if p := f.api.Problem(t.Context(), nil); p != nil {
		t.Errorf("got %+v for no error", p)
	}
}

func TestMiddlewareSetsTheTokenBeforeAnyResponse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		respond routeFunc
		status  int
	}{
		"nothing":  {func(http.ResponseWriter, *http.Request) error { return nil }, 200},
		"a body":   {func(w http.ResponseWriter, _ *http.Request) error { _, err := io.WriteString(w, "ok"); return err }, 200},
		"a flush":  {func(w http.ResponseWriter, _ *http.Request) error { w.(http.Flusher).Flush(); return nil }, 200},
		"an error": {func(http.ResponseWriter, *http.Request) error { return errors.New("the handler fails") }, 500},
		"a panic":  {func(http.ResponseWriter, *http.Request) error { panic("the handler panics") }, 500},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gate := singleSlot(t)
			f := newUnservedFixture(t, func(_ *fixture, cfg *commandhttp.Config) { cfg.Gate = gate })
			f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
				w.WriteHeader(http.StatusEarlyHints)
				return errors.Join(f.depositTo("a")(w, r), f.depositTo("b")(w, r), c.respond(w, r))
			})
			for range 2 { // the second request needs the slot of the first
				got := f.send(t, "POST", "/", "", withKey)
				got.expect(t, c.status, nil)
				f.wantCovered(t, got.header, "a", "b")
			}
			f.wantBalances(t, map[string]int64{"a": 1, "b": 1})
			f.wantFinding(t, "")
		})
	}
}

// singleSlot returns a gate that admits one request at a time.
func singleSlot(t testing.TB) *admission.Gate {
	gate, err := admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, InitialConcurrency: 1, MaxWaitNormal: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	return gate
}

func TestStreamingResponseHoldsNoSlotAndReportsALateCommand(t *testing.T) {
	t.Parallel()
	gate := singleSlot(t)
	f := newUnservedFixture(t, func(_ *fixture, cfg *commandhttp.Config) { cfg.Gate = gate })
	proceed := make(chan struct{})
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		if err := http.NewResponseController(w).Flush(); err != nil {
			return err
		}
		<-proceed
		return f.depositTo("a")(w, r)
	})
	var streams []*http.Response
	for range 2 {
		response, err := f.server.Client().Do(f.request(t, "POST", "/", "", withKey))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		streams = append(streams, response)
	}
	close(proceed)
	for _, response := range streams {
		if rest, err := io.ReadAll(response.Body); err != nil || len(rest) > 0 {
			t.Errorf("the stream ends with %q, %v", rest, err)
		}
	}
	f.wantBalances(t, map[string]int64{"a": 1})
	f.wantFinding(t, "token-late")
}

// A client may open a WebSocket again with the same headers, and then send other messages.
func TestHijackedConnectionNeedsAKeyForEachCommand(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		conn, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			return err
		}
		defer conn.Close()
		unkeyed := f.api.Problem(r.Context(), f.depositTo("a")(w, r))
		_, err = f.bus.Send(r.Context(), deposit{ID: "b", Cents: 1}, bus.WithKey(r.URL.Path))
		fmt.Fprintln(conn, unkeyed.Kind, err)
		return nil
	})
	for _, message := range []string{"1", "2", "2"} {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", f.server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "GET /%s HTTP/1.1\r\nHost: a\r\n%s\r\n\r\n", message, withKey)
		if line, err := bufio.NewReader(conn).ReadString('\n'); line != "key-missing <nil>\n" {
			t.Errorf("got %q, %v", line, err)
		}
	}
	f.wantBalances(t, map[string]int64{"a": 0, "b": 2})
	f.wantFinding(t, "")
}

func TestInnerMiddlewareTakesOver(t *testing.T) {
	t.Parallel()
	gate := singleSlot(t)
	f := newUnservedFixture(t, func(_ *fixture, cfg *commandhttp.Config) { cfg.Gate = gate })
	f.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, func(w http.ResponseWriter, r *http.Request) error {
		f.api.Middleware(commandhttp.Routes{Key: commandhttp.KeyOptional, SQLReads: commandhttp.NoSQL})(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if err := f.depositTo("a")(w, r); err != nil {
				t.Error(err)
			}
		})).ServeHTTP(w, r)
		return nil
	})
	got := f.send(t, "POST", "/", "", "Origin: https://shop.example")
	f.wantCovered(t, got.header, "a")
	if exposed := got.header.Values("Access-Control-Expose-Headers"); len(exposed) != 1 {
		t.Errorf("got the exposed headers %q, want one list", exposed)
	}
	f.wantBalances(t, map[string]int64{"a": 1})
}

func TestPageOnAnotherOriginSeesTheProtocolsHeaders(t *testing.T) {
	t.Parallel()
	routed := newUnservedFixture(t, nil)
	routed.serveRoute(t, commandhttp.Routes{SQLReads: commandhttp.NoSQL}, routed.depositTo("a"))
	for _, f := range []*fixture{newFixture(t, nil), routed} {
		for _, actor := range []string{"ada", "stranger"} {
			send := func(headers ...string) http.Header {
				return f.send(t, "POST", "/accounts/a/deposits", `{"cents":1}`, append(headers, withKey, "X-Actor: "+actor)...).header
			}
			h := send("Origin: https://shop.example")
			for _, name := range []string{commandhttp.TokenHeader, commandhttp.ReplayedHeader, commandhttp.LagHeader, "ETag", "Location", "Retry-After"} {
				if !strings.Contains(h.Get("Access-Control-Expose-Headers"), name) {
					t.Errorf("%s is not exposed: %v", name, h)
				}
			}
			if h.Get("Access-Control-Allow-Origin") != "" || send().Get("Access-Control-Expose-Headers") != "" {
				t.Errorf("the API admits an origin, or exposes headers to a request without one")
			}
		}
	}
}
