package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/ledger/api"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// checkingTransport is an http.RoundTripper that validates each request and response against the OpenAPI document. It
// counts the responses by method, path template and status. It is safe for concurrent use.
type checkingTransport struct {
	t      *testing.T
	paths  *http.ServeMux // maps a request to its path template
	mu     sync.Mutex
	counts map[string]int
}

// exchangeChecks run on every request and its response. body is nil for an event stream.
var exchangeChecks []func(t *testing.T, r *http.Request, requestBody []byte, response *http.Response, body []byte)

// invalidRequestKey is the context key that marks a request as deliberately violating the OpenAPI document.
type invalidRequestKey struct{}

// specPathPattern matches the path templates in the OpenAPI document.
var specPathPattern = regexp.MustCompile(`(?m)^  (/\S*):$`)

func newCheckingTransport(t *testing.T) *checkingTransport {
	c := &checkingTransport{t: t, paths: http.NewServeMux(), counts: map[string]int{}}
	for _, m := range specPathPattern.FindAllSubmatch(api.Description, -1) {
		c.paths.Handle(string(m[1]), http.NotFoundHandler())
	}
	return c
}

func (c *checkingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var requestBody []byte
	if r.Body != nil {
		var err error
		if requestBody, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
		r.Body = io.NopCloser(bytes.NewReader(requestBody))
	}
	response, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	var body []byte
	if !strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		if body, err = io.ReadAll(response.Body); err != nil {
			return nil, err
		}
		response.Body.Close()
		response.Body = io.NopCloser(bytes.NewReader(body))
	}
	_, path := c.paths.Handler(r)
	c.mu.Lock()
	c.counts[fmt.Sprintf("%s %s %d", r.Method, path, response.StatusCode)]++
	c.mu.Unlock()
	for _, check := range exchangeChecks {
		check(c.t, r, requestBody, response, body)
	}
	return response, nil
}

// count returns the number of responses for a key such as "POST /entries 201".
func (c *checkingTransport) count(key string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[key]
}

// wantSeen fails the test for each key in want that has no response.
func (c *checkingTransport) wantSeen(t *testing.T, want ...string) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range want {
		if c.counts[w] == 0 {
			t.Errorf("no response matched %q; got %q", w, slices.Sorted(maps.Keys(c.counts)))
		}
	}
}

// checkedClient is an HTTP client that uses a checkingTransport.
type checkedClient struct {
	url  string
	http *http.Client
}

// checkedResponse is a response to a checkedClient, with its JSON body decoded.
type checkedResponse struct {
	status int
	header http.Header
	text   string
	body   struct {
		Type, Title, Remedy, Field, Rule string
		Key, State, ETag, Token          string
		Already                          bool
		Balances                         []struct{ Account, Amount, Commodity string }
		Result                           struct{ Key string }
		Problem                          *struct {
			Type   string
			Status int
		}
	}
}

func (s checkedResponse) wantStatus(t *testing.T, status int, kind string) {
	t.Helper()
	if s.status != status || kind != "" && s.body.Type != "urn:daybook:ledger:"+kind {
		t.Errorf("got %d %v %s, want %d %s", s.status, s.header, s.text, status, kind)
	}
}

// do sends a request. headers alternates names and values.
func (c checkedClient) do(t *testing.T, ctx context.Context, method, path, body string, headers ...string) checkedResponse {
	t.Helper()
	r, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		t.Error(err)
		return checkedResponse{}
	}
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	if body != "" && r.Header.Get("Content-Type") == "" {
		r.Header.Set("Content-Type", "application/json")
	}
	response, err := c.http.Do(r)
	if err != nil {
		t.Error(err)
		return checkedResponse{}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Error(err)
	}
	s := checkedResponse{status: response.StatusCode, header: response.Header, text: string(text)}
	if strings.HasSuffix(response.Header.Get("Content-Type"), "json") {
		if err := json.Unmarshal(text, &s.body); err != nil {
			t.Errorf("%s %s: %v in %s", method, path, err, text)
		}
	}
	return s
}

func (c checkedClient) post(t *testing.T, key, body string, headers ...string) checkedResponse {
	t.Helper()
	return c.do(t, t.Context(), http.MethodPost, "/entries", body, append(headers, api.KeyHeader, key)...)
}

func (c checkedClient) get(t *testing.T, path string, headers ...string) checkedResponse {
	t.Helper()
	return c.do(t, t.Context(), http.MethodGet, path, "", headers...)
}

// invalidRequestContext returns a context that exempts a request from OpenAPI validation.
func invalidRequestContext(t *testing.T) context.Context {
	return context.WithValue(t.Context(), invalidRequestKey{}, true)
}

func (s shell) serveChecked(t *testing.T, seen *checkingTransport) (*daemon, checkedClient) {
	t.Helper()
	serving, c := s.serve(t)
	return serving, checkedClient{url: c.url, http: &http.Client{Transport: seen}}
}

// TestClientSession exercises the whole API over real HTTP, with a server process and a worker process.
func TestClientSession(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	seen := newCheckingTransport(t)
	_, c := s.serveChecked(t, seen)
	s.work(t)
	lunch := entryJSON("", "expenses:food", "assets:cash", "4.00")

	// Post an entry, repeat the request, and send invalid requests.
	first := c.post(t, `"lunch"`, lunch)
	first.wantStatus(t, http.StatusCreated, "")
	token := first.header.Get(api.TokenHeader)
	again := c.post(t, `"lunch"`, lunch, api.TokenHeader, token)
	if again.wantStatus(t, http.StatusCreated, ""); again.text != first.text || again.header.Get(api.ReplayedHeader) != "true" || again.header.Get(api.TokenHeader) != token {
		t.Errorf("repeat: got %v %s, want a replay of %v %s", again.header, again.text, first.header, first.text)
	}
	c.post(t, `"lunch"`, entryJSON("", "expenses:food", "assets:cash", "5.00")).wantStatus(t, http.StatusUnprocessableEntity, "key-used")
	c.do(t, t.Context(), http.MethodPost, "/entries", lunch).wantStatus(t, http.StatusBadRequest, "key-missing")
	c.post(t, "crooked", strings.Replace(lunch, "-4.00", "-4.01", 1)).wantStatus(t, http.StatusUnprocessableEntity, "rule")
	c.do(t, invalidRequestContext(t), http.MethodPost, "/entries", `{"day":1}`, api.KeyHeader, "k").wantStatus(t, http.StatusBadRequest, "syntax")
	c.do(t, t.Context(), http.MethodPost, "/entries", strings.Replace(lunch, "Lunch", strings.Repeat("x", 1<<20), 1), api.KeyHeader, "k").
		wantStatus(t, http.StatusRequestEntityTooLarge, "too-large")
	c.do(t, invalidRequestContext(t), http.MethodPost, "/entries", lunch, api.KeyHeader, "k", "Content-Type", "text/plain").
		wantStatus(t, http.StatusUnsupportedMediaType, "media-type")

	// Read with a consistency token, and with If-None-Match.
	food := c.get(t, "/balances/expenses:food", api.TokenHeader, token, "Prefer", "wait=20")
	if food.wantStatus(t, http.StatusOK, ""); len(food.body.Balances) != 1 || food.body.Balances[0].Amount != "4.00" {
		t.Errorf("got balances %s, want 4.00", food.text)
	}
	c.get(t, "/balances", api.TokenHeader, token, "Prefer", "wait=20").wantStatus(t, http.StatusOK, "")
	c.get(t, "/balances", api.TokenHeader, "hello").wantStatus(t, http.StatusBadRequest, "syntax")
	e := c.get(t, first.header.Get("Location"))
	e.wantStatus(t, http.StatusOK, "")
	c.get(t, first.header.Get("Location"), "If-None-Match", e.header.Get("ETag")).wantStatus(t, http.StatusNotModified, "")
	c.get(t, "/entries/none").wantStatus(t, http.StatusNotFound, "no-entry")

	// Open and change an account with preconditions.
	const path, box, never = "/accounts/assets:box", `{"name":"assets:box","neverBelowZero":false}`, `{"neverBelowZero":true}`
	put := func(key string, headers ...string) checkedResponse {
		return c.do(t, t.Context(), http.MethodPut, path, never, append(headers, api.KeyHeader, key)...)
	}
	open := func(key string, headers ...string) checkedResponse {
		return c.do(t, t.Context(), http.MethodPost, "/accounts", box, append(headers, api.KeyHeader, key)...)
	}
	open("o1").wantStatus(t, http.StatusPreconditionRequired, "precondition-required")
	open("o1", "If-None-Match", "*").wantStatus(t, http.StatusCreated, "")
	open("o2", "If-None-Match", "*").wantStatus(t, http.StatusPreconditionFailed, "precondition")
	account := c.get(t, path)
	account.wantStatus(t, http.StatusOK, "")
	c.get(t, path, "If-None-Match", account.header.Get("ETag")).wantStatus(t, http.StatusNotModified, "")
	put("p1").wantStatus(t, http.StatusPreconditionRequired, "precondition-required")
	put("p1", "If-Match", `"v7"`).wantStatus(t, http.StatusPreconditionFailed, "precondition")
	put("p1", "If-Match", account.header.Get("ETag")).wantStatus(t, http.StatusOK, "")
	if again := put("p1", "If-Match", account.header.Get("ETag")); again.status != http.StatusOK || again.header.Get(api.ReplayedHeader) != "true" {
		t.Errorf("repeat with an outdated If-Match: got %d %v %s, want a replayed 200", again.status, again.header, again.text)
	}
	c.post(t, "overdraw", entryJSON("", "expenses:food", "assets:box", "1.00")).wantStatus(t, http.StatusUnprocessableEntity, "below-zero")
	c.get(t, "/accounts/nowhere").wantStatus(t, http.StatusNotFound, "no-account")

	// An entry can be reversed only once.
	reverse := func(key string, headers ...string) checkedResponse {
		return c.do(t, t.Context(), http.MethodPost, first.header.Get("Location")+"/reversal", `{"date":"2025-02-01"}`, append(headers, api.KeyHeader, key)...)
	}
	reverse("r1").wantStatus(t, http.StatusCreated, "")
	reverse("r2").wantStatus(t, http.StatusConflict, "reversed")
	for _, path := range []string{"/problems", "/healthz", "/readyz", "/openapi.yaml"} {
		c.get(t, path).wantStatus(t, http.StatusOK, "")
	}
	if n := countEvents(t, pool); n != 5+1+1+4 {
		t.Errorf("got %d events, want 11 for an entry, an opened and changed account, and a reversal", n)
	}
	seen.wantSeen(t, "POST /entries 201", "POST /entries 400", "POST /entries 413", "POST /entries 415", "POST /entries 422",
		"GET /entries/{key} 304", "PUT /accounts/{name} 412", "PUT /accounts/{name} 428", "POST /entries/{key}/reversal 409")
}

// The server accepts queued commands while no worker runs. A worker executes them when it starts.
func TestAsyncCommands(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	seen := newCheckingTransport(t)
	_, c := s.serveChecked(t, seen)
	lunch := entryJSON("", "expenses:food", "assets:cash", "4.00")
	async := []string{"Prefer", "respond-async"}

	accepted := c.post(t, "a1", lunch, async...)
	at := accepted.header.Get("Location")
	if accepted.wantStatus(t, http.StatusAccepted, ""); accepted.body.State != "accepted" || accepted.header.Get("Preference-Applied") != "respond-async" ||
		accepted.header.Get(api.ReplayedHeader) != "" {
		t.Errorf("got %v %s, want a newly accepted operation", accepted.header, accepted.text)
	}
	if again := c.post(t, "a1", lunch, async...); again.status != http.StatusAccepted || again.header.Get("Location") != at {
		t.Errorf("repeat: got %v %s, want 202 with location %s", again.header, again.text, at)
	}
	c.post(t, "a1", entryJSON("", "expenses:food", "assets:cash", "5.00"), async...).wantStatus(t, http.StatusUnprocessableEntity, "key-used")
	c.get(t, at, api.CallerHeader, "another-caller").wantStatus(t, http.StatusNotFound, "not-found")
	if waits := c.get(t, at); waits.body.State != "accepted" {
		t.Errorf("operation without a worker: got %s, want state accepted", waits.text)
	}
	if n := countEvents(t, pool); n != 0 {
		t.Errorf("got %d events, want 0", n)
	}

	// The event stream stays open until a worker has finished the operation.
	ends := make(chan []serverEvent, 1)
	go func() { ends <- c.readEvents(t, at) }()
	worker := s.work(t)
	events := <-ends
	if len(events) == 0 || events[len(events)-1].name != "done" {
		t.Fatalf("got events %v, want the last to be done; worker output:\n%s%s", events, worker.stdout, worker.stderr)
	}
	var done checkedResponse
	if err := json.Unmarshal([]byte(events[len(events)-1].data), &done.body); err != nil || done.body.Result.Key == "" || done.body.Token == "" {
		t.Errorf("got last event %v, error %v; want a result and a token", events[len(events)-1], err)
	}
	op := c.get(t, at, "Prefer", "wait=5")
	if op.wantStatus(t, http.StatusOK, ""); op.body.State != "done" || op.body.Result.Key != done.body.Result.Key {
		t.Errorf("got operation %s, want state done and the streamed result", op.text)
	}
	c.get(t, at, "If-None-Match", op.header.Get("ETag")).wantStatus(t, http.StatusNotModified, "")
	c.get(t, "/entries/"+op.body.Result.Key).wantStatus(t, http.StatusOK, "")
	c.get(t, "/balances/expenses:food", api.TokenHeader, op.body.Token, "Prefer", "wait=20").wantStatus(t, http.StatusOK, "")

	// A synchronous request with the same idempotency key replays the result.
	sync := c.post(t, "a1", lunch)
	if sync.wantStatus(t, http.StatusCreated, ""); sync.body.Key != op.body.Result.Key || sync.header.Get(api.ReplayedHeader) != "true" {
		t.Errorf("synchronous repeat: got %v %s, want a replay", sync.header, sync.text)
	}
	// With a wait preference, a command that finishes in time gets the synchronous response.
	quick := c.post(t, "a2", lunch, "Prefer", "respond-async, wait=20")
	if quick.wantStatus(t, http.StatusCreated, ""); quick.header.Get("Preference-Applied") != "respond-async, wait=20" || quick.header.Get("Location") != "/entries/"+quick.body.Key {
		t.Errorf("with a wait preference: got %v %s, want the synchronous response", quick.header, quick.text)
	}

	// A refused operation has status 200, with the problem in its body.
	open := c.do(t, t.Context(), http.MethodPost, "/accounts", `{"name":"assets:box","neverBelowZero":true}`, api.KeyHeader, "o", "If-None-Match", "*")
	open.wantStatus(t, http.StatusCreated, "")
	refused := c.post(t, "a3", entryJSON("", "expenses:food", "assets:box", "1.00"), async...)
	refused.wantStatus(t, http.StatusAccepted, "")
	end := c.get(t, refused.header.Get("Location"), "Prefer", "wait=20")
	if end.wantStatus(t, http.StatusOK, ""); end.body.State != "refused" || end.body.Problem == nil || end.body.Problem.Type != "urn:daybook:ledger:below-zero" || end.body.Problem.Status != 422 {
		t.Errorf("got operation %s, want state refused with a below-zero problem", end.text)
	}
	c.post(t, "a3", entryJSON("", "expenses:food", "assets:box", "1.00")).wantStatus(t, http.StatusUnprocessableEntity, "below-zero")
	c.get(t, "/operations/none").wantStatus(t, http.StatusNotFound, "not-found")
	c.get(t, at, "Accept", "text/html").wantStatus(t, http.StatusNotAcceptable, "not-acceptable")
	seen.wantSeen(t, "POST /entries 202", "GET /operations/{id} 200", "GET /operations/{id} 304", "GET /operations/{id} 406")
}

// serverEvent is one server-sent event.
type serverEvent struct{ name, data string }

// readEvents reads the event stream at path to its end.
func (c checkedClient) readEvents(t *testing.T, path string) (events []serverEvent) {
	ctx, cancel := context.WithTimeout(t.Context(), runTimeout/4)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, c.url+path, nil)
	if err != nil {
		t.Error(err)
		return nil
	}
	r.Header.Set("Accept", "text/event-stream")
	response, err := c.http.Do(r)
	if err != nil {
		t.Error(err)
		return nil
	}
	defer response.Body.Close()
	if got := response.Header.Get("Content-Type"); got != "text/event-stream" {
		t.Errorf("got Content-Type %q, want text/event-stream", got)
	}
	lines := bufio.NewScanner(response.Body)
	var next serverEvent
	for lines.Scan() {
		switch name, value, _ := strings.Cut(lines.Text(), ": "); {
		case name == "event":
			next.name = value
		case name == "data":
			next.data = value
		case lines.Text() == "" && next.data != "":
			events = append(events, next)
			next = serverEvent{}
		}
	}
	if err := lines.Err(); err != nil {
		t.Error(err)
	}
	return events
}

// blockAppends locks the events table, so that all appends wait until release is called.
func blockAppends(t *testing.T, pool *pgxpool.Pool) (release func()) {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var once sync.Once
	release = func() { once.Do(func() { _ = tx.Rollback(context.Background()) }) } // the test's context may have ended
	t.Cleanup(release)
	if _, err := tx.Exec(t.Context(), "LOCK TABLE daybook.events IN EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	return release
}

// waitForBlockedAppends waits until n appends are waiting for a lock.
func waitForBlockedAppends(t *testing.T, pool *pgxpool.Pool, n int) {
	t.Helper()
	const waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
	ticker := time.NewTicker(5 * time.Millisecond)
	defer ticker.Stop()
	for blocked := 0; blocked < n; <-ticker.C {
		if err := pool.QueryRow(t.Context(), waiting).Scan(&blocked); err != nil {
			t.Fatal(err)
		}
	}
}

// While a command is running, a request with the same idempotency key gets 409 from any server process.
func TestConcurrentDuplicateGetsInProgress(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	s, pool := newShell(t)
	seen := newCheckingTransport(t)
	_, c := s.serveChecked(t, seen)
	_, other := s.serveChecked(t, seen) // another process
	release := blockAppends(t, pool)
	lunch := entryJSON("", "expenses:food", "assets:cash", "4.00")
	first := make(chan checkedResponse, 1)
	go func() { first <- c.post(t, "lunch", lunch) }()
	waitForBlockedAppends(t, pool, 1)
	for _, client := range []checkedClient{c, other} {
		busy := client.post(t, "lunch", lunch)
		if busy.wantStatus(t, http.StatusConflict, "in-progress"); busy.header.Get("Retry-After") == "" {
			t.Errorf("got headers %v, want Retry-After", busy.header)
		}
	}
	release()
	answer := <-first
	answer.wantStatus(t, http.StatusCreated, "")
	for _, client := range []checkedClient{c, other} {
		again := client.post(t, "lunch", lunch)
		if again.wantStatus(t, http.StatusCreated, ""); again.text != answer.text || again.header.Get(api.ReplayedHeader) != "true" {
			t.Errorf("after the first request finished: got %v %s, want a replay", again.header, again.text)
		}
	}
	if n := countEvents(t, pool); n != 5 {
		t.Errorf("got %d events, want 5", n)
	}
}
