package api_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/ledger/commands"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

func TestMethodsAndPaths(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	for _, c := range []struct {
		method, path string
		status       int
		allow        string
	}{
		{"PUT", "/entries", 405, "POST"},
		{"GET", "/entries", 405, "POST"},
		{"POST", "/balances", 405, "GET, HEAD"},
		{"DELETE", cashPath, 405, "GET, HEAD"},
		{"PATCH", "/entries/k1", 405, "GET, HEAD"},
		{"POST", "/healthz", 405, "GET, HEAD"},
		{"GET", "/", 404, ""},
		{"GET", "/accounts", 405, "POST"},
		{"DELETE", "/accounts/cash", 405, "GET, HEAD, PUT"},
		{"GET", "/accounts/cash", 404, ""},
		{"GET", "/operations/1", 404, ""},
		{"POST", "/openapi.yaml", 405, "GET, HEAD"},
		{"GET", "/problems", 200, ""},
		{"GET", "/balances/", 404, ""},
		{"GET", "/healthz", 200, ""},
		{"GET", "/readyz", 200, ""},
	} {
		a := w.send(t, c.method, c.path, "")
		if a.expect(t, c.status, nil); a.header.Get("Allow") != c.allow || c.status >= 400 && a.body["remedy"] == nil {
			t.Errorf("%s %s: Allow is %q, want %q: %s", c.method, c.path, a.header.Get("Allow"), c.allow, a.text)
		}
	}
}

// privateAmount has too many digits to match the seconds of a timestamp in the log.
const privateAmount = "731946.25"

// brokenStore stands for the store and the database of an API. Its operations return err, or panic if err is nil.
type brokenStore struct {
	err error
}

func (b brokenStore) fail() error {
	if b.err == nil {
		panic("Lunch for " + privateAmount)
	}
	return b.err
}

// failCommands is a middleware that fails in place of the handlers.
func (b brokenStore) failCommands(bus.Handler) bus.Handler {
	return func(context.Context, *bus.Command) (bus.Reply, error) { return bus.Reply{}, b.fail() }
}

func (b brokenStore) Query(context.Context, string, ...any) (pgx.Rows, error) { return nil, b.fail() }
func (b brokenStore) Epoch() uuid.UUID                                        { return uuid.UUID{1} }
func (b brokenStore) Partitions() int                                         { return 64 }
func (b brokenStore) Health(context.Context) eventstore.Health {
	return eventstore.Health{State: "unreachable", Reason: b.fail().Error()}
}

// Internal errors are logged but not returned. Neither the log nor the response contains posted data.
func TestFaultsHidePrivateData(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	pool := exampletest.Database(t)
	for name, c := range map[string]struct {
		err    error
		status int
		kind   string
	}{
		"panic":       {nil, 500, "fault"},
		"unreachable": {errors.New("dial tcp 10.0.0.1:5432: refused"), 503, "unavailable"},
		"busy":        {eventstore.ErrBusy, 503, "busy"},
		"unconfirmed": {eventstore.ErrUnconfirmed, 503, "unconfirmed"},
		"unknown":     {&eventstore.UnknownTypeError{Type: "entry.shredded"}, 500, "fault"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := brokenStore{c.err}
			w := &fixture{log: new(safeBuffer)}
			app := daybook.New(pool, daybook.Config{Logger: slog.New(slog.DiscardHandler), Middleware: []bus.Middleware{store.failCommands}})
			t.Cleanup(app.Close)
			ledger := commands.Aggregates(app)
			commands.Register(app, ledger)
			w.config = api.Config{
				Bus: app.Bus(), Book: ledger, Store: store, DB: store,
				Logger: slog.New(slog.NewTextHandler(w.log, nil)),
			}
			w.buildHandler(t)
			posted := w.post(t, strings.ReplaceAll(lunch, "4.00", privateAmount))
			posted.expect(t, c.status, map[string]any{"type": "urn:daybook:ledger:" + c.kind})
			if c.status == 503 && (posted.header.Get("Retry-After") == "" || !strings.Contains(posted.text, "with the same Idempotency-Key")) {
				t.Errorf("got %v %s, want Retry-After and advice to reuse the idempotency key", posted.header, posted.text)
			}
			read := w.send(t, http.MethodGet, cashPath, "")
			read.expect(t, c.status, map[string]any{"type": "urn:daybook:ledger:" + c.kind})
			for what, text := range map[string]string{"response": posted.text + read.text, "log": w.log.String()} {
				if strings.Contains(text, "Lunch") || strings.Contains(text, privateAmount) || what == "response" && strings.Contains(text, "10.0.0.1") {
					t.Errorf("the %s leaks private data:\n%s", what, text)
				}
			}
			if lines := strings.Count(w.log.String(), "level=ERROR"); lines != 2 {
				t.Errorf("%d errors are logged, want 2:\n%s", lines, w.log)
			}
			if c.err != nil {
				for range 2 {
					if a := w.send(t, http.MethodGet, "/readyz", ""); a.status != 503 || a.body["state"] != "unreachable" || strings.Contains(a.text, "10.0.0.1") {
						t.Errorf("/readyz: got %s, want 503 unreachable without the address", a.text)
					}
				}
				warnings := 0
				for line := range strings.Lines(w.log.String()) {
					if strings.Contains(line, `level=WARN msg="not ready" state=unreachable`) && strings.Contains(line, strconv.Quote(c.err.Error())) {
						warnings++
					}
				}
				if warnings != 1 {
					t.Errorf("got %d not-ready warnings with the reason, want 1:\n%s", warnings, w.log)
				}
			}
			w.send(t, http.MethodGet, "/healthz", "").expect(t, http.StatusOK, nil)
		})
	}
}

// A client aborts a real connection while it is sending the body.
func TestTruncatedBodyStoresNothing(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	w := newFixture(t)
	server := httptest.NewServer(w)
	defer server.Close()
	body := io.MultiReader(strings.NewReader(lunch[:40]), failingReader{})
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+"/entries", body)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set(api.KeyHeader, "k1")
	if response, err := server.Client().Do(r); err == nil {
		response.Body.Close()
		t.Errorf("got status %d, want a transport error", response.StatusCode)
	}
	if n := w.countEvents(t); n != 0 {
		t.Errorf("got %d events, want 0", n)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, errors.New("connection lost") }
