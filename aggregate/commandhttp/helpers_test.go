package commandhttp_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// The domain of these tests is an account.

type accountEvent interface{ isAccountEvent() }

type (
	opened    struct{ Owner string }
	deposited struct{ Cents int64 }
	withdrawn struct{ Cents int64 }
	closed    struct{}
)

func (opened) isAccountEvent()    {}
func (deposited) isAccountEvent() {}
func (withdrawn) isAccountEvent() {}
func (closed) isAccountEvent()    {}

type account struct {
	Owner   string
	Balance int64
	Closed  bool
}

func (a account) Evolve(e accountEvent) account {
	switch e := e.(type) {
	case opened:
		a.Owner = e.Owner
	case deposited:
		a.Balance += e.Cents
	case withdrawn:
		a.Balance -= e.Cents
	case closed:
		a.Closed = true
	}
	return a
}

var (
	errFunds  = errors.New("account: not enough money")
	errTooBig = errors.New("account: amount is above the limit per call")
)

type open struct {
	ID    string `json:"-"`
	Owner string `json:"owner"`
}

type deposit struct {
	ID    string `json:"-"`
	Cents int64  `json:"cents"`
}

type withdraw struct {
	ID    string `json:"-"`
	Cents int64  `json:"cents"`
	Note  string `json:"note,omitempty"`
}

type closing struct{ ID string }

// scripted is a command whose handler each test sets.
type scripted struct {
	Secret string `json:"secret,omitempty"`
}

// unhandled is a command without a handler.
type unhandled struct {
	Any string `json:"any,omitempty"`
}

func (c open) Decide(a account) ([]accountEvent, error) {
	if a.Owner != "" {
		return nil, aggregate.ErrExists
	}
	return []accountEvent{opened{c.Owner}}, nil
}

func (c deposit) Decide(account) ([]accountEvent, error) {
	return []accountEvent{deposited{c.Cents}}, nil
}

func (c withdraw) Decide(a account) ([]accountEvent, error) {
	switch {
	case c.Cents > 1_000_000:
		return nil, errTooBig
	case c.Cents > a.Balance:
		return nil, errFunds
	}
	return []accountEvent{withdrawn{c.Cents}}, nil
}

func (c withdraw) Validate() error {
	if c.Cents <= 0 {
		return errors.New("cents must be positive")
	}
	return nil
}

func (c closing) Decide(account) ([]accountEvent, error) { return []accountEvent{closed{}}, nil }

var (
	openType     = bus.TypeOf[open]("account.open")
	depositType  = bus.TypeOf[deposit]("account.deposit")
	withdrawType = bus.TypeOf[withdraw]("account.withdraw")
	closeType    = bus.TypeOf[closing]("account.close")
	scriptedType = bus.TypeOf[scripted]("test.anything", bus.WithoutKey())

	accountType = aggregate.Define("account", account.Evolve, eventstore.NewCatalog(
		eventstore.TypeOf[opened]("account.opened"), eventstore.TypeOf[deposited]("account.deposited"),
		eventstore.TypeOf[withdrawn]("account.withdrawn"), eventstore.TypeOf[closed]("account.closed")),
		aggregate.Refuses("funds", errFunds))

	problems = commandhttp.NewProblems("urn:bank:", commandhttp.ProblemType{
		Name: "funds", Title: "Not enough money", Remedy: "take less", For: errFunds, Code: "funds",
	})
)

// fixture is an API on an in-memory store, served by a test server.
type fixture struct {
	store    *memory.Store
	bus      *bus.Bus
	accounts *aggregate.Repository[account, accountEvent]
	api      *commandhttp.API
	server   *httptest.Server
	log      *safeBuffer
	// handle handles the scripted command. wait backs Config.Wait in the tests that use handleWait.
	handle func(ctx context.Context, c scripted) (bus.Reply, error)
	wait   commandhttp.WaitFunc
	// busGate, if set, admits commands on the bus.
	busGate *admission.Gate
}

// admit returns middleware that applies busGate if it is set.
func (f *fixture) admit() bus.Middleware {
	return func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			if f.busGate == nil {
				return next(ctx, c)
			}
			return bus.Admit(f.busGate)(next)(ctx, c)
		}
	}
}

// caller builds a Caller from the headers X-Tenant, X-Actor and X-Class.
func caller(r *http.Request) (commandhttp.Caller, error) {
	switch r.Header.Get("X-Actor") {
	case "stranger":
		return commandhttp.Caller{}, commandhttp.ErrUnauthenticated
	case "villain":
		return commandhttp.Caller{}, &bus.ForbiddenError{}
	}
	class, err := admission.ParseClass(r.Header.Get("X-Class"))
	return commandhttp.Caller{Tenant: r.Header.Get("X-Tenant"), Actor: r.Header.Get("X-Actor"), Class: class}, err
}

// newFixture starts an API. configure, if not nil, can modify its config.
func newFixture(t testing.TB, configure func(*fixture, *commandhttp.Config), keys ...bus.IdempotentOption) *fixture {
	t.Helper()
	f := newUnservedFixture(t, configure, keys...)
	f.server = httptest.NewServer(f.api)
	t.Cleanup(func() {
		f.api.Close()
		f.server.Client().CloseIdleConnections()
		f.server.Close()
	})
	return f
}

// newUnservedFixture is newFixture without a server. The caller closes the API.
func newUnservedFixture(t testing.TB, configure func(*fixture, *commandhttp.Config), keys ...bus.IdempotentOption) *fixture {
	t.Helper()
	store := memory.New(memory.Config{})
	f := &fixture{store: store, accounts: aggregate.NewRepository(store, accountType), log: new(safeBuffer)}
	logger := slog.New(slog.NewTextHandler(f.log, nil))
	f.bus = buses.New(buses.Config{Logger: slog.New(slog.DiscardHandler)}, bus.Validate(), f.admit(), bus.Idempotent(store, keys...))
	bus.HandleAggregate(f.bus, openType, f.accounts, func(c open) string { return c.ID }, open.Decide)
	bus.HandleAggregate(f.bus, depositType, f.accounts, func(c deposit) string { return c.ID }, deposit.Decide)
	bus.HandleAggregate(f.bus, withdrawType, f.accounts, func(c withdraw) string { return c.ID }, withdraw.Decide)
	bus.HandleAggregate(f.bus, closeType, f.accounts, func(c closing) string { return c.ID }, closing.Decide)
	bus.Handle(f.bus, scriptedType, func(ctx context.Context, c scripted) (bus.Reply, error) { return f.handle(ctx, c) })

	cfg := commandhttp.Config{
		Bus: f.bus, Caller: caller, Problems: problems, Logger: logger, WaitParameter: "wait",
		Tokens: commandhttp.Tokens{Epoch: store.Epoch(), Partitions: store.Partitions()},
	}
	if configure != nil {
		configure(f, &cfg)
	}
	var err error
	if f.api, err = commandhttp.New(cfg); err != nil {
		t.Fatal(err)
	}
	f.addEndpoints()
	return f
}

type accountView struct {
	Owner   string `json:"owner"`
	Balance int64  `json:"balance"`
}

// renderVersion renders a reply as its stream version.
func renderVersion(reply bus.Reply) any { return map[string]any{"version": reply.Version} }

func (f *fixture) addEndpoints() {
	commandhttp.Command(f.api, "PUT /accounts/{id}", commandhttp.Endpoint[open]{
		IfMatch: commandhttp.Optional, Status: http.StatusCreated, Render: renderVersion,
		Fill:     func(r *http.Request, c *open) error { c.ID = r.PathValue("id"); return nil },
		Location: func(_ *http.Request, c open, _ bus.Reply) string { return "/accounts/" + c.ID },
	})
	commandhttp.Command(f.api, "POST /accounts/{id}/deposits", commandhttp.Endpoint[deposit]{
		IfMatch: commandhttp.Optional, Status: http.StatusCreated, Render: renderVersion,
		Fill: func(r *http.Request, c *deposit) error { c.ID = r.PathValue("id"); return nil },
	})
	commandhttp.Command(f.api, "POST /accounts/{id}/withdrawals", commandhttp.Endpoint[withdraw]{
		IfMatch: commandhttp.Optional, Status: http.StatusCreated, Render: renderVersion,
		Fill: func(r *http.Request, c *withdraw) error { c.ID = r.PathValue("id"); return nil },
		Location: func(_ *http.Request, c withdraw, reply bus.Reply) string {
			return fmt.Sprintf("/accounts/%s?at=%d", c.ID, reply.Version)
		},
	})
	commandhttp.Command(f.api, "DELETE /accounts/{id}", commandhttp.Endpoint[closing]{
		NoBody: true, IfMatch: commandhttp.Required, Key: commandhttp.KeyOptional,
		Fill: func(r *http.Request, c *closing) error { c.ID = r.PathValue("id"); return nil },
	})
	commandhttp.Command(f.api, "POST /anything", commandhttp.Endpoint[scripted]{Class: admission.Bulk})
	commandhttp.Command(f.api, "POST /homeless", commandhttp.Endpoint[unhandled]{})
	commandhttp.Query(f.api, "GET /accounts/{id}", commandhttp.Read[aggregate.Loaded[account]]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (aggregate.Loaded[account], error) {
			return f.accounts.Load(ctx, r.PathValue("id"))
		},
		Version: func(a aggregate.Loaded[account]) eventstore.Version { return a.Version },
		Render:  func(a aggregate.Loaded[account]) any { return accountView{a.State.Owner, a.State.Balance} },
		Stale: func(a aggregate.Loaded[account], lag commandhttp.Lag) any {
			return map[string]any{"balance": a.State.Balance, "stale": lag}
		},
	})
	commandhttp.Query(f.api, "GET /total", commandhttp.Read[map[string]int]{
		SQLReads: commandhttp.NoSQL,
		Load:     func(context.Context, *http.Request) (map[string]int, error) { return map[string]int{"total": 1}, nil },
	})
	commandhttp.Handle(f.api, "GET /healthz", commandhttp.Plain{
		Class: admission.Operator, Public: true,
		Serve: func(w http.ResponseWriter, _ *http.Request) error {
			return commandhttp.WriteJSON(w, http.StatusOK, map[string]string{"state": "alive"})
		},
	})
}

// result is an HTTP response whose body has been read.
type result struct {
	status int
	header http.Header
	text   string
	body   map[string]any
}

// request builds a request. Each header has the form "Name: value".
func (f *fixture) request(t testing.TB, method, path, body string, headers ...string) *http.Request {
	t.Helper()
	var reader io.Reader
	if body != "" {
		reader = strings.NewReader(body)
	}
	r, err := http.NewRequestWithContext(t.Context(), method, f.server.URL+path, reader)
	if err != nil {
		t.Fatal(err)
	}
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		if name == "Content-Type" {
			r.Header.Del(name)
		}
		r.Header.Add(name, value)
	}
	return r
}

// send sends a request and reads the response.
func (f *fixture) send(t testing.TB, method, path, body string, headers ...string) result {
	t.Helper()
	a, err := f.do(f.request(t, method, path, body, headers...))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func (f *fixture) do(r *http.Request) (result, error) {
	response, err := f.server.Client().Do(r)
	if err != nil {
		return result{}, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	a := result{status: response.StatusCode, header: response.Header, text: string(text)}
	if err == nil && r.Method != http.MethodHead && strings.Contains(response.Header.Get("Content-Type"), "json") {
		err = json.Unmarshal(text, &a.body)
	}
	if err == nil && a.status >= 400 && a.header.Get("Content-Type") != "application/problem+json" {
		err = errors.New("the error response is not application/problem+json: " + a.text)
	}
	return a, err
}

// expect checks the status and some fields of the body. A string field only has to contain the wanted text.
func (a result) expect(t testing.TB, status int, want map[string]any) {
	t.Helper()
	if a.status != status {
		t.Errorf("got status %d, want %d: %s", a.status, status, a.text)
	}
	for name, value := range want {
		if text, ok := a.body[name].(string); ok && value != nil && value != "" && strings.Contains(text, value.(string)) {
			continue
		}
		if a.body[name] != value {
			t.Errorf("field %s: got %v, want %v: %s", name, a.body[name], value, a.text)
		}
	}
}

// openFunded opens an account with 100 cents, which leaves it at version 2.
func (f *fixture) openFunded(t testing.TB, id string) {
	t.Helper()
	for _, decide := range []func(account) ([]accountEvent, error){open{Owner: "ada"}.Decide, deposit{Cents: 100}.Decide} {
		if _, err := f.accounts.Handle(context.Background(), id, decide); err != nil {
			t.Fatal(err)
		}
	}
}

func (f *fixture) load(t testing.TB, id string) aggregate.Loaded[account] {
	t.Helper()
	loaded, err := f.accounts.Load(context.Background(), id)
	if err != nil {
		t.Fatal(err)
	}
	return loaded
}

type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *safeBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *safeBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}
