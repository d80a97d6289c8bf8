package commandhttp_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
)

func TestReads(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.openFunded(t, "a")
	a := f.send(t, http.MethodGet, "/accounts/a", "")
	if a.expect(t, http.StatusOK, map[string]any{"owner": "ada", "balance": float64(100)}); a.header.Get("Etag") != `"v2"` ||
		a.header.Get("Cache-Control") != "private, no-cache" || a.header.Get("X-Content-Type-Options") != "nosniff" {
		t.Errorf("got headers %v, want ETag v2, private caching and nosniff", a.header)
	}
	for value, status := range map[string]int{
		`"v2"`: 304, `W/"v2"`: 304, `"v1", "v2"`: 304, `*`: 304, `"v1"`: 200, `"v02"`: 200, `v2`: 400,
	} {
		if a := f.send(t, http.MethodGet, "/accounts/a", "", "If-None-Match: "+value); a.status != status {
			t.Errorf("If-None-Match: %s: got %d, want %d", value, a.status, status)
		}
	}
	for value, status := range map[string]int{`"v2"`: 200, `*`: 200, `W/"v2"`: 200, `W/"v1"`: 412, `"v1"`: 412} {
		if a := f.send(t, http.MethodGet, "/accounts/a", "", "If-Match: "+value); a.status != status {
			t.Errorf("If-Match: %s: got %d, want %d", value, a.status, status)
		}
	}
	if head := f.send(t, http.MethodHead, "/accounts/none", ""); head.status != http.StatusNotFound {
		t.Errorf("HEAD: got %d, want 404", head.status)
	}
	// A resource without a version gets an ETag from its content.
	total := f.send(t, http.MethodGet, "/total", "")
	tag := total.header.Get("Etag")
	if !strings.HasPrefix(tag, `"b`) || f.send(t, http.MethodGet, "/total", "", "If-None-Match: "+tag).status != http.StatusNotModified {
		t.Errorf("got headers %v, want a content ETag that works with If-None-Match", total.header)
	}
}

func TestStaleReads(t *testing.T) {
	t.Parallel()
	lag := commandhttp.Lag{Want: eventstore.PositionAt(9), Have: eventstore.PositionAt(6), Behind: 3}
	deadlines := make(chan time.Time, 1)
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(ctx context.Context, _ eventstore.Token) error {
			until, _ := ctx.Deadline()
			deadlines <- until
			return &commandhttp.StaleError{Lag: lag}
		}
	})
	f.openFunded(t, "a")
	token := "Consistency-Token: " + f.token()
	for _, c := range []struct {
		query, prefer string
		timeout       time.Duration
		applied       string
	}{
		{"", "wait=1", time.Second, "wait=1"},
		{"", "wait=100", 30 * time.Second, "wait=30"},
		{"?wait=100ms", "wait=20", 100 * time.Millisecond, ""},
		{"?wait=0", "", 50 * time.Millisecond, ""},
		{"", "wait=x", 2 * time.Second, ""},
		{"", "", 2 * time.Second, ""},
	} {
		sent := time.Now()
		a := f.send(t, http.MethodGet, "/accounts/a"+c.query, "", token, "Prefer: "+c.prefer)
		a.expect(t, http.StatusServiceUnavailable, map[string]any{"behind": float64(3), "working": false, "want": "9", "detail": "no process is updating the data"})
		began := (<-deadlines).Add(-c.timeout) // must lie within the request
		if began.Before(sent) || began.After(time.Now()) || a.header.Get("Preference-Applied") != c.applied {
			t.Errorf("%q, %q: got a deadline %s after the request and the headers %v, want %s", c.query, c.prefer, began.Sub(sent)+c.timeout, a.header, c.timeout)
		}
	}
	a := f.send(t, http.MethodGet, "/accounts/a", "", token, "Prefer: foo; bar, handling=lenient, wait=1")
	<-deadlines
	if a.expect(t, http.StatusOK, map[string]any{"balance": float64(100)}); a.header.Get("Preference-Applied") != "wait=1, handling=lenient" ||
		a.header.Get(commandhttp.LagHeader) != "3" || a.header.Get("Etag") != "" || !strings.Contains(a.text, `"stale":{"want":`) {
		t.Errorf("got %v %s, want a stale body with a lag of 3 and no ETag", a.header, a.text)
	}
	for _, wait := range []string{"31", "-1", "-1s", "31s", "soon", "", "1e3", "99999999999999999999"} {
		f.send(t, http.MethodGet, "/accounts/a?wait="+wait, "", token).expect(t, http.StatusBadRequest, map[string]any{"field": "wait", "remedy": "wait=2"})
	}
	// A request with an empty token does not wait.
	f.send(t, http.MethodGet, "/accounts/a", "", "Consistency-Token: ").expect(t, http.StatusOK, nil)
}

func TestInvalidTokensAreRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(context.Context, eventstore.Token) error { return nil }
	})
	badPartition := eventstore.MakeToken(f.store.Epoch(), eventstore.Mark{Partition: f.store.Partitions(), Position: eventstore.PositionAt(1)})
	for name, token := range map[string]string{
		"malformed": "hello", "truncated": f.token()[:20], "long": strings.Repeat("A", 10_000), "no partition": badPartition.String(),
	} {
		a := f.send(t, http.MethodGet, "/total", "", "Consistency-Token: "+token)
		if a.expect(t, http.StatusBadRequest, map[string]any{"field": commandhttp.TokenHeader}); a.status == http.StatusOK {
			t.Errorf("token %q was accepted", name)
		}
	}
	// Every token of a request is checked.
	f.send(t, http.MethodGet, "/total", "", "Consistency-Token: "+f.token(), "Consistency-Token: x").expect(t, http.StatusBadRequest, nil)
	f.send(t, http.MethodGet, "/total", "", "Consistency-Token: "+f.token(), "Consistency-Token: "+f.token()).expect(t, http.StatusOK, nil)
}

// A request waits for the token that an earlier write returned.
func TestReadYourWrites(t *testing.T) {
	t.Parallel()
	waited := make(chan eventstore.Token, 2)
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(_ context.Context, token eventstore.Token) error {
			waited <- token
			return nil
		}
	})
	f.openFunded(t, "a")
	wrote := f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: k")
	token := wrote.header.Get(commandhttp.TokenHeader)
	f.send(t, http.MethodGet, "/accounts/a", "", "Consistency-Token: "+token).expect(t, http.StatusOK, nil)
	// Commands also wait for tokens.
	f.send(t, http.MethodPost, withdrawals, `{"cents":1}`, "Idempotency-Key: l", "Consistency-Token: "+token).expect(t, http.StatusCreated, nil)
	for range 2 {
		if got := <-waited; got.String() != token || token == "" {
			t.Errorf("waited for token %q, want %q", got, token)
		}
	}
}

// Overlapping patterns are allowed, and a GET route also serves HEAD.
func TestMethodsAndPaths(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	commandhttp.Handle(f.api, "GET /accounts/new", commandhttp.Plain{Serve: func(w http.ResponseWriter, _ *http.Request) error {
		return commandhttp.WriteJSON(w, http.StatusOK, nil)
	}})
	for _, c := range []struct {
		method, path string
		status       int
		allow        string
	}{
		{"GET", "/accounts/new", 200, ""},
		{"HEAD", "/accounts/new", 200, ""},
		{"POST", "/accounts/new", 405, "DELETE, GET, HEAD, PUT"},
		{"GET", withdrawals, 405, "POST"},
		{"GET", "/", 404, ""},
		{"GET", "/accounts/", 404, ""},
		{"POST", "/operations/x", 404, ""}, // Config.Operations is not set
		{"DELETE", "/problems", 405, "GET, HEAD"},
	} {
		a := f.send(t, c.method, c.path, "")
		if a.expect(t, c.status, nil); a.header.Get("Allow") != c.allow {
			t.Errorf("%s %s: got Allow %q, want %q", c.method, c.path, a.header.Get("Allow"), c.allow)
		}
	}
}

// A read behind a blocked key gets 503. A lenient read gets the stale data and its lag.
func TestReadBehindBlockedKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(context.Context, eventstore.Token) error {
			return commandhttp.AsWaitError(&readtoken.Behind{Reason: readtoken.Blocked, Projection: "balances", Missing: -1, Since: time.Now()})
		}
	})
	f.openFunded(t, "a")
	token := "Consistency-Token: " + f.token()
	a := f.send(t, http.MethodGet, "/accounts/a", "", token)
	a.expect(t, http.StatusServiceUnavailable, map[string]any{"type": "urn:bank:set-aside", "detail": "balances"})
	if a.header.Get("Retry-After") != "60" || a.body["since"] == nil {
		t.Errorf("got %v %s, want Retry-After 60 and the field since", a.header, a.text)
	}
	a = f.send(t, http.MethodGet, "/accounts/a", "", token, "Prefer: handling=lenient")
	if a.expect(t, http.StatusOK, nil); a.header.Get("Preference-Applied") != "handling=lenient" || a.header.Get("Etag") != "" ||
		!strings.Contains(a.text, `"stale":{"want":`) {
		t.Errorf("got %v %s, want a stale body without an ETag", a.header, a.text)
	}
}

// A WaitFunc may return the context's error instead of a StaleError.
func TestUnknownLag(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) {
		c.Wait = func(ctx context.Context, _ eventstore.Token) error {
			<-ctx.Done()
			return ctx.Err()
		}
	})
	f.openFunded(t, "a")
	token := "Consistency-Token: " + f.token()
	a := f.send(t, http.MethodGet, "/accounts/a?wait=0", "", token)
	a.expect(t, http.StatusServiceUnavailable, map[string]any{"type": "urn:bank:stale", "behind": nil})
	a = f.send(t, http.MethodGet, "/accounts/a?wait=0", "", token, "Prefer: handling=lenient")
	if a.expect(t, http.StatusOK, nil); a.header.Get("Preference-Applied") != "handling=lenient" || a.header.Get(commandhttp.LagHeader) != "" {
		t.Errorf("got headers %v, want handling=lenient applied and no lag", a.header)
	}
	// NoWait overrides Config.Wait.
	commandhttp.Query(f.api, "GET /log", commandhttp.Read[accountView]{
		Load: func(context.Context, *http.Request) (accountView, error) { return accountView{}, nil }, Wait: commandhttp.NoWait,
	})
	f.send(t, http.MethodGet, "/log", "", token).expect(t, http.StatusOK, nil)
}

func TestPrefix(t *testing.T) {
	t.Parallel()
	q := newFakeQueue()
	f := newFixture(t, func(_ *fixture, c *commandhttp.Config) { c.Operations, c.Prefix = q, "/v1" })
	a := f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: k", preferAsync)
	if path := a.header.Get("Location"); !strings.HasPrefix(path, "/v1/operations/") || f.send(t, http.MethodGet, path, "").status != http.StatusOK {
		t.Errorf("got Location %q, want a readable operation under /v1", path)
	}
	f.send(t, http.MethodGet, "/v1/problems", "").expect(t, http.StatusOK, nil)
	f.send(t, http.MethodGet, "/problems", "").expect(t, http.StatusNotFound, nil)
}
