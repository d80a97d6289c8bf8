package commandhttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
)

const withdrawals = "/accounts/a/withdrawals"

// wantReplay checks that second is the same response as first, and that only second is marked as replayed.
func wantReplay(t *testing.T, first, second result) {
	t.Helper()
	if first.status != second.status || first.text != second.text {
		t.Errorf("the duplicate got %d %s, want %d %s", second.status, second.text, first.status, first.text)
	}
	for _, name := range []string{"Etag", commandhttp.TokenHeader, "Location", "Content-Type"} {
		if a, b := first.header.Get(name), second.header.Get(name); a != b {
			t.Errorf("header %s of the duplicate: got %q, want %q", name, b, a)
		}
	}
	if first.header.Get(commandhttp.ReplayedHeader) != "" || second.header.Get(commandhttp.ReplayedHeader) != "true" {
		t.Errorf("got headers %v and %v, want Idempotency-Replayed only in the second", first.header, second.header)
	}
}

func TestDuplicateGetsFirstResponse(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.openFunded(t, "a")
	accepted := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, `Idempotency-Key: "k1"`, `If-Match: "v2"`)
	accepted.expect(t, http.StatusCreated, map[string]any{"version": float64(3)})
	if accepted.header.Get("Etag") != `"v3"` || accepted.header.Get("Location") != "/accounts/a?at=3" || accepted.header.Get(commandhttp.TokenHeader) == "" {
		t.Errorf("got headers %v, want the ETag and Location of version 3, and a token", accepted.header)
	}
	refused := f.send(t, http.MethodPost, withdrawals, `{"cents":1000}`, `Idempotency-Key: "k2"`)
	refused.expect(t, http.StatusUnprocessableEntity, map[string]any{"detail": errFunds.Error(), "rule": "funds"})
	undeclared := f.send(t, http.MethodPost, withdrawals, `{"cents":1000001}`, `Idempotency-Key: "k3"`)
	undeclared.expect(t, http.StatusUnprocessableEntity, map[string]any{"type": "urn:bank:rule"})

	// After this deposit, a new decision would accept the first refused withdrawal.
	f.send(t, http.MethodPost, "/accounts/a/deposits", `{"cents":5000000}`, `Idempotency-Key: "k4"`).expect(t, http.StatusCreated, nil)
	// The duplicate has an unquoted key, different whitespace, and a precondition that has become false.
	wantReplay(t, accepted, f.send(t, http.MethodPost, withdrawals, ` { "cents" : 30 } `, `Idempotency-Key: k1`, `If-Match: "v2"`))
	wantReplay(t, refused, f.send(t, http.MethodPost, withdrawals, `{"cents":1000}`, `Idempotency-Key: "k2"`))
	wantReplay(t, undeclared, f.send(t, http.MethodPost, withdrawals, `{"cents":1000001}`, `Idempotency-Key: "k3"`))
	if a := f.load(t, "a"); a.Version != 4 || a.State.Balance != 5000070 {
		t.Errorf("got account %+v, want version 4 and balance 5000070", a)
	}
	// Another caller can use the same key.
	other := f.send(t, http.MethodPost, withdrawals, `{"cents":30}`, `Idempotency-Key: "k1"`, "X-Actor: bob")
	if other.status != http.StatusCreated || other.header.Get(commandhttp.ReplayedHeader) != "" {
		t.Errorf("got %d %v, want 201 without Idempotency-Replayed", other.status, other.header)
	}
	// The same key with another path is a different request.
	f.openFunded(t, "b")
	f.send(t, http.MethodPost, "/accounts/b/withdrawals", `{"cents":30}`, `Idempotency-Key: "k1"`).
		expect(t, http.StatusUnprocessableEntity, map[string]any{"type": "urn:bank:key-used"})
}

func TestPreconditions(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.send(t, http.MethodPut, "/accounts/a", `{"owner":"ada"}`, "Idempotency-Key: 1", `If-Match: *`).expect(t, http.StatusPreconditionFailed, nil)
	created := f.send(t, http.MethodPut, "/accounts/a", `{"owner":"ada"}`, "Idempotency-Key: 2", `If-None-Match: *`)
	if created.expect(t, http.StatusCreated, nil); created.header.Get("Etag") != `"v1"` || created.header.Get("Location") != "/accounts/a" {
		t.Errorf("got headers %v, want ETag v1 and Location /accounts/a", created.header)
	}
	for i, c := range []struct {
		match, none string
		status      int
		etag        string
	}{
		{`"v1"`, "", 201, `"v2"`},
		{`"v1"`, "", 412, `"v2"`},
		{`W/"v1"`, "", 412, `"v2"`},
		{`"other"`, "", 412, `"v2"`},
		{`"v1", W/"v2"`, "", 201, `"v3"`},
		{`"v9","v8", "v3", W/"v1"`, "", 201, `"v4"`},
		{`"v1","v2","v3"`, "", 412, `"v4"`},
		{`*`, "", 201, `"v5"`},
		{"", "*", 412, `"v5"`},
		{`"v5"`, "*", 412, `"v5"`},
	} {
		var headers []string
		if c.match != "" {
			headers = append(headers, "If-Match: "+c.match)
		}
		if c.none != "" {
			headers = append(headers, "If-None-Match: "+c.none)
		}
		a := f.send(t, http.MethodPost, "/accounts/a/deposits", `{"cents":1}`, append(headers, fmt.Sprint("Idempotency-Key: d", i))...)
		if a.status != c.status || a.header.Get("Etag") != c.etag {
			t.Errorf("If-Match %s: got %d with ETag %s, want %d with %s: %s", c.match, a.status, a.header.Get("Etag"), c.status, c.etag, a.text)
		}
	}
	// A failed precondition is not stored, so its key can be used again.
	f.send(t, http.MethodPost, "/accounts/a/deposits", `{"cents":1}`, "Idempotency-Key: d1", `If-Match: "v5"`).expect(t, http.StatusCreated, nil)
	if gone := f.send(t, http.MethodDelete, "/accounts/a", "", `If-Match: "v6"`); gone.status != http.StatusNoContent || gone.header.Get("Etag") != `"v7"` {
		t.Errorf("got %d %v %s, want 204 with ETag v7", gone.status, gone.header, gone.text)
	}
}

// Of two concurrent requests with the same key, one is executed. The other waits for its response, or gets 409.
func TestConcurrentDuplicates(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys   []bus.IdempotentOption
		second int
	}{
		"duplicate waits":    {nil, http.StatusCreated},
		"duplicate gets 409": {[]bus.IdempotentOption{bus.TellIfRunning()}, http.StatusConflict},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, nil, c.keys...)
			f.openFunded(t, "a")
			began, resume := make(chan struct{}), make(chan struct{})
			slow := bus.TypeOf[slowCommand]("test.slowly")
			bus.Handle(f.bus, slow, func(ctx context.Context, _ slowCommand) (bus.Reply, error) {
				result, err := f.accounts.Handle(ctx, "a", func(account) ([]accountEvent, error) {
					close(began)
					<-resume
					return []accountEvent{withdrawn{1}}, nil
				})
				return bus.Reply{Version: result.Version, Token: result.Token, Repeated: result.Repeated}, err
			})
			commandhttp.Command(f.api, "POST /slowly", commandhttp.Endpoint[slowCommand]{Status: http.StatusCreated, Render: renderVersion})
			results := make(chan result, 2)
			post := func() {
				a, err := f.do(f.request(t, http.MethodPost, "/slowly", `{}`, "Idempotency-Key: k"))
				if err != nil {
					t.Error(err)
				}
				results <- a
			}
			go post()
			<-began
			go post()
			if c.second == http.StatusConflict {
				conflict := <-results
				if conflict.expect(t, http.StatusConflict, map[string]any{"type": "urn:bank:in-progress"}); !hasRetryAfter(conflict) {
					t.Errorf("got headers %v, want Retry-After", conflict.header)
				}
				close(resume)
				(<-results).expect(t, http.StatusCreated, nil)
			} else {
				close(resume)
				first, second := <-results, <-results
				if first.header.Get(commandhttp.ReplayedHeader) != "" {
					first, second = second, first
				}
				wantReplay(t, first, second)
				first.expect(t, http.StatusCreated, nil)
			}
			if a := f.load(t, "a"); a.State.Balance != 99 {
				t.Errorf("got account %+v, want balance 99", a)
			}
		})
	}
}

type slowCommand struct {
	Any string `json:"any,omitempty"`
}

func TestRetryStorm(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.openFunded(t, "a")
	const storm = 200
	f.server.Client().Transport.(*http.Transport).MaxConnsPerHost = 32
	results := make([]result, storm)
	var wait sync.WaitGroup
	for i := range storm {
		wait.Go(func() {
			a, err := f.do(f.request(t, http.MethodPost, withdrawals, `{"cents":7}`, `Idempotency-Key: "k"`))
			if err != nil {
				t.Error(err)
			}
			results[i] = a
		})
	}
	wait.Wait()
	executed := 0
	for _, a := range results {
		if a.header.Get(commandhttp.ReplayedHeader) == "" {
			executed++
		}
		if a.status != http.StatusCreated || a.text != results[0].text || a.header.Get(commandhttp.TokenHeader) != results[0].header.Get(commandhttp.TokenHeader) {
			t.Fatalf("got %d %v %s, want 201 with the same body and token for every request", a.status, a.header, a.text)
		}
	}
	if a := f.load(t, "a"); executed != 1 || a.State.Balance != 93 {
		t.Errorf("got %d responses that are not replays and account %+v, want 1 and balance 93", executed, a)
	}
}

// A client that disconnects does not cancel its running command.
func TestDisconnectDoesNotCancelCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Grace = time.Minute })
	began, resume, done := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		close(began)
		<-resume
		done <- ctx.Err()
		return bus.Reply{}, nil
	}
	ctx, cancel := context.WithCancel(t.Context())
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		if _, err := f.do(f.request(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: k").WithContext(ctx)); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}()
	<-began
	cancel()
	<-gone
	close(resume)
	if err := <-done; err != nil {
		t.Errorf("the command was cancelled: %v", err)
	}
}

// A command is cancelled once the grace period after a disconnect has passed.
func TestCommandIsCancelledAfterGrace(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Grace = time.Millisecond })
	began, done := make(chan struct{}), make(chan error, 1)
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		close(began)
		<-ctx.Done()
		done <- ctx.Err()
		return bus.Reply{}, ctx.Err()
	}
	ctx, cancel := context.WithCancel(t.Context())
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/anything", strings.NewReader(`{}`))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(commandhttp.KeyHeader, "k")
	go func() {
		<-began
		cancel()
	}()
	f.api.ServeHTTP(httptest.NewRecorder(), r)
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}

// A panic is logged without its value, which may contain request data. A partial response is aborted.
func TestPanicIsLoggedWithoutItsValue(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	commandhttp.Command(f.api, "POST /broken", commandhttp.Endpoint[scripted]{Render: func(bus.Reply) any { panic("Lunch for 4.00") }})
	commandhttp.Handle(f.api, "GET /half", commandhttp.Plain{Serve: func(rw http.ResponseWriter, _ *http.Request) error {
		_, _ = rw.Write([]byte("half"))
		panic("Lunch")
	}})
	commandhttp.Handle(f.api, "GET /late", commandhttp.Plain{Serve: func(rw http.ResponseWriter, _ *http.Request) error {
		_, _ = rw.Write([]byte("half"))
		return errors.New("too late")
	}})
	f.handle = func(context.Context, scripted) (bus.Reply, error) { return bus.Reply{}, nil }
	f.send(t, http.MethodPost, "/broken", `{"secret":"Lunch"}`, "Idempotency-Key: k").expect(t, http.StatusInternalServerError, map[string]any{"type": "urn:bank:fault"})
	for _, path := range []string{"/half", "/late"} {
		if a, err := f.do(f.request(t, http.MethodGet, path, "")); err == nil {
			t.Errorf("%s: got the complete response %d %s, want an aborted one", path, a.status, a.text)
		}
	}
	if text := f.log.String(); strings.Contains(text, "Lunch") || strings.Count(text, "request panicked") < 2 || !strings.Contains(text, "command_test.go") {
		t.Errorf("got log %s, want two panics with their stacks and without their values", text)
	}
}

// A null, truncated or slow body has no effect.
func TestBadBodyHasNoEffect(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.BodyTime = 50 * time.Millisecond })
	f.openFunded(t, "a")
	f.send(t, http.MethodPost, withdrawals, " null\n", "Idempotency-Key: null").expect(t, http.StatusBadRequest, nil)
	r := f.request(t, http.MethodPost, withdrawals, `{}`, "Idempotency-Key: k")
	r.Body, r.ContentLength = io.NopCloser(io.MultiReader(strings.NewReader(`{"cents"`), failingReader{})), -1
	if a, err := f.do(r); err == nil {
		t.Errorf("got status %d for a truncated body, want a transport error", a.status)
	}
	r = f.request(t, http.MethodPost, withdrawals, `{}`, "Idempotency-Key: k")
	hold, free := io.Pipe()
	r.Body, r.ContentLength = hold, -1
	a, err := f.do(r)
	free.Close()
	if err != nil {
		t.Fatal(err)
	}
	a.expect(t, http.StatusBadRequest, map[string]any{"detail": "took too long"})
	if a := f.load(t, "a"); a.Version != 2 {
		t.Errorf("got account %+v, want version 2", a)
	}
	// The body's read deadline applies neither to the command nor to the next request.
	f.handle = func(ctx context.Context, _ scripted) (bus.Reply, error) {
		timer := time.NewTimer(150 * time.Millisecond)
		defer timer.Stop()
		select {
		case <-ctx.Done():
		case <-timer.C:
		}
		return bus.Reply{}, ctx.Err()
	}
	for _, key := range []string{"x", "y"} {
		f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: "+key).expect(t, http.StatusNoContent, nil)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("connection lost") }

func TestExplain(t *testing.T) {
	t.Parallel()
	errUnavailable := errors.New("the database is unavailable")
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Explain = func(err error) *commandhttp.Problem {
			if errors.Is(err, errUnavailable) {
				return &commandhttp.Problem{Kind: "unavailable", RetryAfter: time.Second, Err: err}
			}
			return nil
		}
	})
	commandhttp.Command(f.api, "POST /explained", commandhttp.Endpoint[scripted]{
		Decode: func(body []byte) (scripted, error) { return scripted{Secret: string(body)}, nil },
		Explain: func(err error, c scripted) *commandhttp.Problem {
			if errors.Is(err, eventstore.ErrConflict) {
				return &commandhttp.Problem{Field: "secret", Value: commandhttp.Shorten(c.Secret)}
			}
			return nil
		},
	})
	f.handle = failWith(errUnavailable)
	f.send(t, http.MethodPost, "/explained", `"x"`, "Idempotency-Key: 1").expect(t, http.StatusServiceUnavailable, map[string]any{"type": "urn:bank:unavailable"})
	f.handle = failWith(&eventstore.ConflictError{})
	f.send(t, http.MethodPost, "/explained", `"x"`, "Idempotency-Key: 2").expect(t, http.StatusUnprocessableEntity, map[string]any{"field": "secret", "value": `"x"`})
}
