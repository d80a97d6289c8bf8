package commandhttp_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

var plainRoutes = commandhttp.Routes{SQLReads: commandhttp.NoSQL}

// lineWriters deposit one cent for the line of an order, each in its own way.
var lineWriters = map[string]func(ctx context.Context, f *fixture, product string) error{
	"numbered": func(ctx context.Context, f *fixture, product string) error {
		_, err := f.bus.Send(ctx, deposit{ID: product, Cents: 1})
		return err
	},
	"the request's key": func(ctx context.Context, f *fixture, product string) error {
		_, err := f.bus.Send(ctx, deposit{ID: product, Cents: 1}, bus.WithKey("k"))
		return err
	},
	"named": func(ctx context.Context, f *fixture, product string) error {
		_, err := f.bus.Send(ctx, deposit{ID: product, Cents: 1}, bus.WithKey(commandhttp.KeyFor(ctx, product)))
		return err
	},
	"named in a repository": func(ctx context.Context, f *fixture, product string) error {
		key := aggregate.WithIdempotencyKey(commandhttp.KeyFor(ctx, product), aggregate.ForRequest([]byte(product)))
		_, err := f.accounts.Handle(ctx, product, deposit{Cents: 1}.Decide, key)
		return err
	},
}

func TestKeyServesOneJSONBody(t *testing.T) {
	t.Parallel()
	const tea = `{"lines":["tea"],"table":9007199254740993}`
	for way, write := range lineWriters {
		for name, c := range map[string]struct {
			first, second string
			status        int
			tea, cake     int64
		}{
			"a further line":    {tea, `{"lines":["tea","cake"],"table":9007199254740993}`, 422, 1, 0},
			"one in front":      {tea, `{"lines":["cake","tea"],"table":9007199254740993}`, 422, 1, 0},
			"a line less":       {`{"lines":["tea","cake"]}`, `{"lines":["tea"]}`, 422, 1, 1},
			"another number":    {tea, `{"lines":["tea"],"table":9007199254740992}`, 422, 1, 0},
			"another spelling":  {tea, ` { "table": 9007199254740993, "lines": [ "t\u0065a" ] }` + "\n", 200, 1, 0},
			"one product twice": {`{"lines":["tea","cake","tea"]}`, `{"lines":["tea","cake","tea"]}`, 200, 2, 1},
		} {
			t.Run(way+"/"+name, func(t *testing.T) {
				t.Parallel()
				f := newUnservedFixture(t, nil)
				f.serveRoute(t, plainRoutes, func(_ http.ResponseWriter, r *http.Request) error {
					var order struct{ Lines []string }
					err := json.NewDecoder(r.Body).Decode(&order)
					for i := 0; err == nil && i < len(order.Lines); i++ {
						err = write(r.Context(), f, order.Lines[i])
					}
					return err
				})
				f.send(t, "POST", "/", c.first, withKey).expect(t, 200, nil)
				f.send(t, "POST", "/", c.second, withKey).expect(t, c.status, nil)
				retry := f.send(t, "POST", "/", c.first, withKey)
				if retry.status != 200 || retry.header.Get(commandhttp.ReplayedHeader) != "true" {
					t.Errorf("the retry of the first request got %+v, want a replay", retry)
				}
				f.wantCovered(t, retry.header, "tea", "cake")
				f.wantBalances(t, map[string]int64{"tea": c.tea, "cake": c.cake})
			})
		}
	}
}

// An endpoint stores no digest, and neither did release 0.7.
func TestKeyMovesBetweenAnEndpointAndTheMiddleware(t *testing.T) {
	t.Parallel()
	const endpoint, routed = "/accounts/a/deposits", "/own"
	for _, paths := range [][]string{{endpoint, routed}, {routed, endpoint}} {
		f := newUnservedFixture(t, nil)
		f.serveRoute(t, plainRoutes, func(w http.ResponseWriter, r *http.Request) error {
			if r.URL.Path == endpoint {
				f.api.ServeHTTP(w, r)
				return nil
			}
			_, err := io.ReadAll(r.Body)
			return errors.Join(err, f.depositTo("a")(w, r))
		})
		f.send(t, "POST", paths[0], `{"cents":1}`, withKey)
		if retry := f.send(t, "POST", paths[1], `{"cents":1}`, withKey); retry.status >= 300 {
			t.Errorf("%v: the retry got %+v", paths, retry)
		}
		f.wantBalances(t, map[string]int64{"a": 1})
	}
}

func TestRetryWithANewBoundaryIsARetry(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.serveRoute(t, plainRoutes, func(w http.ResponseWriter, r *http.Request) error {
		return f.depositTo(r.FormValue("product"))(w, r)
	})
	for i, product := range []string{"tea", "tea", "cake"} {
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		if err := errors.Join(form.WriteField("product", product), form.Close()); err != nil {
			t.Fatal(err)
		}
		f.send(t, "POST", "/", body.String(), withKey, "Content-Type: "+form.FormDataContentType()).expect(t, []int{200, 200, 422}[i], nil)
	}
	f.wantBalances(t, map[string]int64{"tea": 1, "cake": 0})
}

func TestWriteThatWouldIgnoreTheKeyFails(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(context.Context, *fixture) error{
		"Handle": func(ctx context.Context, f *fixture) error {
			_, err := f.accounts.Handle(ctx, "a", deposit{Cents: 1}.Decide)
			return err
		},
		"Transact": func(ctx context.Context, f *fixture) error {
			_, err := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error { return f.accounts.In(w, "a").Decide(deposit{Cents: 1}.Decide) })
			return err
		},
		"Prepare": func(ctx context.Context, f *fixture) error {
			c, err := f.bus.Prepare(ctx, deposit{ID: "a", Cents: 1})
			if err == nil {
				_, err = f.bus.Dispatch(ctx, c)
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newUnservedFixture(t, nil)
			f.serveRoute(t, plainRoutes, func(_ http.ResponseWriter, r *http.Request) error {
				_, err := f.accounts.Handle(r.Context(), "a", func(account) ([]accountEvent, error) { return nil, nil })
				if err != nil {
					t.Errorf("a decision without events got %v", err)
				}
				return write(r.Context(), f)
			})
			if f.send(t, "POST", "/", "", withKey).expect(t, 500, nil); !strings.Contains(f.log.String(), "commandhttp.KeyFor(ctx, name)") {
				t.Errorf("the log lacks the line to write: %s", f.log)
			}
			f.wantBalances(t, map[string]int64{"a": 0})
			f.wantCovered(t, f.send(t, "POST", "/", "").header, "a") // a request without a key loses nothing
			f.wantBalances(t, map[string]int64{"a": 1})
		})
	}
}

func TestPlainRouteKeepsTheKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	commandhttp.Handle(f.api, "POST /plain", commandhttp.Plain{Serve: f.depositTo("a")})
	for range 2 {
		f.wantCovered(t, f.send(t, "POST", "/plain", "", withKey).header, "a")
	}
	f.wantBalances(t, map[string]int64{"a": 1})
}

func TestPreconditionBehindTheMiddleware(t *testing.T) {
	t.Parallel()
	for way, write := range lineWriters {
		for _, c := range []struct {
			rule   commandhttp.Precondition
			header string
			status int
		}{
			{commandhttp.Unversioned, `If-Match: "v2"`, 412},
			{commandhttp.Unversioned, `If-None-Match: *`, 412},
			{commandhttp.Optional, `If-Match: "v2"`, 200},
			{commandhttp.Optional, `If-Match: "v9", W/"v2"`, 200},
			{commandhttp.Optional, `If-Match: "v1"`, 412},
			{commandhttp.Optional, `If-None-Match: *`, 412},
			{commandhttp.Optional, `If-Match: v2`, 400},
			{commandhttp.Optional, `X-Other: 1`, 200},
			{commandhttp.Required, `X-Other: 1`, 428},
		} {
			t.Run(fmt.Sprint(way, "/", c), func(t *testing.T) {
				t.Parallel()
				f := newUnservedFixture(t, nil)
				f.openFunded(t, "a")
				f.serveRoute(t, commandhttp.Routes{IfMatch: c.rule, SQLReads: commandhttp.NoSQL}, func(_ http.ResponseWriter, r *http.Request) error {
					if err := write(r.Context(), f, "a"); err != nil {
						return err
					}
					return write(r.Context(), f, "b")
				})
				for range 2 {
					f.send(t, "POST", "/", "", withKey, c.header).expect(t, c.status, nil)
				}
				added := map[int]int64{200: 1}[c.status]
				f.wantBalances(t, map[string]int64{"a": 100 + added, "b": added})
			})
		}
	}
}

func TestHandlerMayApplyThePreconditionItself(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	f.openFunded(t, "a")
	f.serveRoute(t, plainRoutes, func(w http.ResponseWriter, r *http.Request) error {
		if _, err := f.bus.Send(r.Context(), deposit{ID: "a", Cents: 1}, bus.IfVersion(eventstore.Exactly(2))); err != nil {
			return err
		}
		return f.depositTo("b")(w, r)
	})
	f.send(t, "POST", "/", "", withKey, `If-Match: "v2"`).expect(t, 200, nil)
	f.send(t, "POST", "/", "", withKey+"2", `If-Match: "v2"`).expect(t, 412, nil)
	f.wantBalances(t, map[string]int64{"a": 101, "b": 1})
}

func TestRouterWithItsOwnWriterSendsTheHeaders(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	for _, replayed := range []string{"", "true"} {
		own, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil)
		r.Header = http.Header{commandhttp.KeyHeader: {"k"}, "Origin": {"https://shop.example"}}
		f.api.Middleware(plainRoutes)(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if err := errors.Join(f.depositTo("a")(nil, r), lineWriters["named in a repository"](r.Context(), f, "b")); err != nil {
				t.Error(err)
			}
			own.WriteHeader(http.StatusCreated)
		})).ServeHTTP(own, r)
		h := own.Result().Header
		f.wantCovered(t, h, "a", "b")
		if h.Get(commandhttp.ReplayedHeader) != replayed || h.Get("Cache-Control") != "no-store" || h.Get("Access-Control-Expose-Headers") == "" {
			t.Errorf("got the headers %v", h)
		}
	}
}

func TestDeclaredErrorOfAHandlerIsARefusal(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Problems = nil })
	f.serveRoute(t, plainRoutes, func(http.ResponseWriter, *http.Request) error { return fmt.Errorf("a secret: %w", errFunds) })
	got := f.send(t, "POST", "/", "", withKey)
	if got.expect(t, 422, map[string]any{"rule": "funds", "detail": errFunds.Error()}); strings.Contains(got.text, "secret") {
		t.Errorf("the client sees the handler's text: %s", got.text)
	}
}

func TestCallerAndSQLReadsMustBeDeclared(t *testing.T) {
	t.Parallel()
	f := newUnservedFixture(t, nil)
	if _, err := commandhttp.New(commandhttp.Config{Bus: f.bus}); err == nil || !strings.Contains(err.Error(), "Caller: commandhttp.Anonymous") {
		t.Errorf("an API without a caller got %v", err)
	}
	var routes commandhttp.Routes
	var read commandhttp.Read[int]
	read.Load = func(context.Context, *http.Request) (int, error) { return 0, nil }
	for _, declare := range []func(){func() { f.api.Middleware(routes) }, func() { commandhttp.Query(f.api, "GET /n", read) }} {
		func() {
			defer func() {
				if text := fmt.Sprint(recover()); !strings.Contains(text, "SQLReads: commandhttp.NoSQL") {
					t.Errorf("got the panic %s, want the line to write", text)
				}
			}()
			declare()
		}()
	}
}
