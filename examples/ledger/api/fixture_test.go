package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
)

// fixture is an API on its own database. Its read models advance only in catchUp.
type fixture struct {
	http.Handler
	app    *daybook.App
	pool   *pgxpool.Pool
	store  *postgres.Store
	book   *book.Book
	config api.Config
	log    *safeBuffer
}

// newApp returns the ledger's App.
func newApp(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config) (*daybook.App, *book.Book) {
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	ledger := commands.Aggregates(app)
	commands.Register(app, ledger)
	app.Project(reports.All()...)
	return app, ledger
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	pool := exampletest.Database(t)
	app, ledger := newApp(t, pool, daybook.Config{Roles: []daybook.Role{daybook.API}, Idempotency: []bus.IdempotentOption{bus.TellIfRunning()}})
	exampletest.Check(t, app.Migrate(t.Context()))
	store, err := app.Open(t.Context())
	exampletest.Check(t, err)
	w := &fixture{app: app, pool: pool, store: store, book: ledger, log: new(safeBuffer)}
	logger := slog.New(slog.NewTextHandler(w.log, nil))
	w.config = api.Config{Bus: app.Bus(), Book: ledger, Store: store, DB: pool, Operations: app.Queue(), Logger: logger}
	w.buildHandler(t)
	return w
}

// buildHandler creates the handler from the fixture's config.
func (w *fixture) buildHandler(t *testing.T) {
	t.Helper()
	handler, err := api.New(w.config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(handler.Close)
	w.Handler = handler
}

// catchUp runs the projections until they reach token.
func (w *fixture) catchUp(t *testing.T, token string) {
	t.Helper()
	parsed, err := eventstore.ParseToken(token)
	if err != nil {
		t.Fatal(err)
	}
	worker, _ := newApp(t, w.pool, daybook.Config{Roles: []daybook.Role{daybook.Projections}})
	exampletest.Check(t, worker.Run(t.Context(), func(ctx context.Context) error {
		waiter := projection.NewWaiter(w.pool, projection.WaiterConfig{})
		return waiter.WaitFor(ctx, parsed, reports.Balances, reports.Movements, reports.Entries, reports.Postings)
	}))
}

func (w *fixture) countEvents(t *testing.T) (n int) {
	t.Helper()
	if err := w.pool.QueryRow(t.Context(), "SELECT count(*) FROM daybook.events").Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

// reply is a recorded HTTP response.
type reply struct {
	status int
	header http.Header
	text   string
	body   map[string]any
	took   time.Duration
}

// send serves a request. Each header has the form "Name: value".
func (w *fixture) send(t *testing.T, method, path, body string, headers ...string) reply {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Add(name, value)
	}
	if method != http.MethodGet && method != http.MethodHead && r.Header.Get(api.KeyHeader) == "" {
		r.Header.Set(api.KeyHeader, uuid.NewString())
	}
	recorder := httptest.NewRecorder()
	began := time.Now()
	w.ServeHTTP(recorder, r)
	a := reply{status: recorder.Code, header: recorder.Header(), text: recorder.Body.String(), took: time.Since(began)}
	if method != http.MethodHead && a.status != http.StatusNotModified {
		if err := json.Unmarshal([]byte(a.text), &a.body); err != nil {
			t.Fatalf("%s %s: %v in %q", method, path, err, a.text)
		}
	}
	if a.status >= 400 {
		if got := a.header.Get("Content-Type"); got != "application/problem+json" && path != "/readyz" {
			t.Errorf("%s %s: got Content-Type %q, want application/problem+json", method, path, got)
		}
	}
	return a
}

// post posts an entry, with a new idempotency key unless headers has one.
func (w *fixture) post(t *testing.T, body string, headers ...string) reply {
	t.Helper()
	return w.send(t, http.MethodPost, "/entries", body, append(headers, "Content-Type: application/json")...)
}

// lunch is a valid entry.
const lunch = `{"date":"2025-01-31","description":"Lunch","key":"k1","postings":[
	{"account":"expenses:food","amount":"4.00","commodity":"EUR"},{"account":"assets:cash","amount":"-4.00","commodity":"EUR"}]}`

// lunchWithoutKey is the same entry without the "key" field.
var lunchWithoutKey = strings.Replace(lunch, `"key":"k1",`, "", 1)

// expect checks the reply's status and body fields. A non-empty string in want may match a substring.
func (a reply) expect(t *testing.T, status int, want map[string]any) {
	t.Helper()
	if a.status != status {
		t.Errorf("got status %d, want %d: %s", a.status, status, a.text)
	}
	for name, value := range want {
		if text, ok := a.body[name].(string); ok && value != nil && strings.Contains(text, value.(string)) && value != "" {
			continue
		}
		if a.body[name] != value {
			t.Errorf("%s is %v, want %v: %s", name, a.body[name], value, a.text)
		}
	}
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

// getInFakeTime serves a GET request with a clock that stands still during queries, so reply.took is exact. The
// fixture takes no commands afterwards.
func (w *fixture) getInFakeTime(t *testing.T, path string, headers ...string) (a reply) {
	t.Helper()
	w.app.Close() // an open App would report the read from a goroutine that outlives the fake time
	synctest.Test(t, func(t *testing.T) {
		conn, err := pgx.ConnectConfig(t.Context(), w.pool.Config().ConnConfig) // a pool cannot be shared with real time
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(t.Context())
		faked := &fixture{config: w.config}
		faked.config.DB = conn
		faked.buildHandler(t)
		a = faked.send(t, http.MethodGet, path, "", headers...)
	})
	return a
}
