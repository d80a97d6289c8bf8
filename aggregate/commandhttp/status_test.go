package commandhttp_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/readtoken"
	"github.com/daybook-go/daybook/projection"
)

// token returns a consistency token for the fixture's store, or for the given epoch.
func (f *fixture) token(epoch ...uuid.UUID) string {
	tokenEpoch := f.store.Epoch()
	if len(epoch) > 0 {
		tokenEpoch = epoch[0]
	}
	return eventstore.MakeToken(tokenEpoch, eventstore.Mark{Partition: 1, Position: eventstore.PositionAt(9)}).String()
}

// Every status and problem type has a request that produces it.
func TestStatuses(t *testing.T) {
	t.Parallel()
	operations := newFakeQueue()
	f := newFixture(t, func(f *fixture, c *commandhttp.Config) {
		c.Operations = operations
		c.MaxBody = 1000
		c.Wait = func(ctx context.Context, token eventstore.Token) error { return f.handleWait(ctx, token) }
	})
	f.openFunded(t, "rich")
	fails := func(err error) func() { return func() { f.handle = failWith(err) } }
	waits := func(err error) func() {
		return func() { f.wait = func(context.Context, eventstore.Token) error { return err } }
	}
	const (
		post         = "POST /accounts/rich/withdrawals"
		postScripted = "POST /anything"
		get          = "GET /accounts/rich"
		one          = `{"cents":1}`
	)
	tokenHeader := "Consistency-Token: " + f.token()
	operation := f.send(t, http.MethodPost, "/accounts/rich/deposits", one, "Idempotency-Key: op", preferAsync).header.Get("Location")
	seen := map[string]bool{}
	for i, c := range []struct {
		kind    string // the problem type, or "" for a success
		status  int
		before  func()
		request string
		body    string
		headers []string
		check   func(result) bool
	}{
		{"", 200, nil, get, "", nil, nil},
		{"", 200, nil, "GET /problems", "", nil, nil},
		{"", 200, nil, "GET /healthz", "", []string{"X-Actor: stranger"}, nil},
		{"", 201, nil, post, one, nil, func(a result) bool { return a.header.Get("Location") == "/accounts/rich?at=3" }},
		{"", 202, nil, post, one, []string{"Prefer: respond-async"}, func(a result) bool { return a.header.Get("Location") != "" }},
		{"", 204, func() { f.handle = func(context.Context, scripted) (bus.Reply, error) { return bus.Reply{}, nil } }, postScripted, `{}`, nil, nil},
		{"", 304, nil, get, "", []string{`If-None-Match: W/"v3"`}, func(a result) bool { return a.header.Get("ETag") == `"v3"` && a.text == "" }},

		{"key-missing", 400, nil, post, one, []string{"Idempotency-Key: -"}, nil},
		{"syntax", 400, nil, post, one, []string{`Idempotency-Key: "`}, nil},
		{"syntax", 400, nil, post, one, []string{`If-Match: v7`}, nil},
		{"syntax", 400, nil, post, `{"cents":"1"}`, nil, func(a result) bool { return a.body["field"] == "cents" }},
		{"syntax", 400, nil, post, `{"cents":1,"cent":2}`, nil, func(a result) bool { return a.body["field"] == "cent" }},
		{"syntax", 400, nil, post, `{"cents":1} {}`, nil, nil},
		{"syntax", 400, nil, post, `{"cents":`, nil, nil},
		{"syntax", 400, nil, post, "\"\xff\"", nil, nil},
		{"syntax", 400, nil, "PUT /accounts/a%00b", `{}`, nil, func(a result) bool { return a.body["field"] == "id" }},
		{"syntax", 400, nil, "PUT /accounts/" + strings.Repeat("a", 401), `{}`, nil, nil},
		{"syntax", 400, nil, get, "", []string{"Consistency-Token: x"}, nil},
		{"syntax", 400, nil, get + "?wait=soon", "", nil, nil},
		{"syntax", 400, nil, "DELETE /accounts/rich", `{}`, []string{"If-Match: *"}, nil},
		{"caller", 401, nil, get, "", []string{"X-Actor: stranger"}, func(a result) bool { return a.header.Get("WWW-Authenticate") != "" }},
		{"forbidden", 403, nil, get, "", []string{"X-Actor: villain"}, nil},
		{"forbidden", 403, fails(&bus.ForbiddenError{Err: errors.New("not you")}), postScripted, `{}`, nil, nil},
		{"not-found", 404, nil, "GET /nowhere", "", nil, nil},
		{"not-found", 404, nil, "GET /accounts/poor", "", nil, nil},
		{"not-found", 404, nil, "GET /problems/nothing", "", nil, nil},
		{"not-found", 404, nil, "GET /operations/" + uuid.NewString(), "", nil, nil},
		{"not-found", 404, nil, "GET /operations/7", "", nil, nil},
		{"not-found", 404, fails(eventstore.ErrStreamNotFound), postScripted, `{}`, nil, nil},
		{"method", 405, nil, "PATCH /accounts/rich", `{}`, nil, func(a result) bool { return a.header.Get("Allow") == "DELETE, GET, HEAD, PUT" }},
		{"not-acceptable", 406, nil, "GET " + operation, "", []string{"Accept: text/html"}, nil},
		{"in-progress", 409, fails(&eventstore.InProgressError{}), postScripted, `{}`, nil, hasRetryAfter},
		{"exists", 409, nil, "PUT /accounts/rich", `{"owner":"bob"}`, nil, nil},
		{"value-taken", 409, fails(&eventstore.TakenError{Key: "email"}), postScripted, `{}`, nil, nil},
		{"deleted", 410, fails(eventstore.ErrStreamDeleted), postScripted, `{}`, nil, nil},
		{"closed", 409, fails(&eventstore.ClosedError{}), postScripted, `{}`, nil, nil},
		{"beyond-log", 409, waits(&eventstore.HistoryError{Reason: "beyond the log"}), get, "", []string{tokenHeader}, nil},
		{"other-history", 410, nil, get, "", []string{"Consistency-Token: " + f.token(uuid.New())}, nil},
		{"precondition", 412, nil, post, one, []string{`If-Match: "v1"`}, func(a result) bool { return a.header.Get("ETag") == `"v3"` }},
		{"precondition", 412, nil, "PUT /accounts/rich", `{"owner":"bob"}`, []string{"If-None-Match: *"}, nil},
		{"precondition", 412, nil, postScripted, `{}`, []string{`If-Match: "v1"`}, nil},
		{"precondition", 412, nil, get, "", []string{`If-Match: "v1"`}, nil},
		{"too-large", 413, nil, post, `{"note":"` + strings.Repeat("x", 1000) + `"}`, nil, nil},
		{"media-type", 415, nil, post, one, []string{"Content-Type: text/plain"}, nil},
		{"media-type", 415, nil, post, one, []string{"Content-Encoding: gzip"}, nil},
		{"media-type", 415, nil, post, one, []string{"Content-Encoding: identity", "Content-Encoding: gzip"}, nil},
		{"rule", 422, nil, post, `{"cents":1000001}`, nil, func(a result) bool { return a.body["detail"] == errTooBig.Error() }},
		{"rule", 422, nil, post, `{"cents":0}`, nil, func(a result) bool { return a.body["detail"] == "cents must be positive" }},
		{"funds", 422, nil, post, `{"cents":5000}`, nil, func(a result) bool { return a.body["remedy"] == "take less" && a.body["rule"] == "funds" }},
		{"key-used", 422, nil, post, `{"cents":2}`, []string{"Idempotency-Key: key-3"}, nil},
		{"precondition-required", 428, nil, "DELETE /accounts/rich", "", nil, nil},
		{"share", 429, fails(&admission.OverloadedError{Reason: admission.OverShare, RetryAfter: time.Millisecond}), postScripted, `{}`, nil, hasRetryAfter},

		{"fault", 500, fails(errors.New("secret")), postScripted, `{}`, nil, nil},
		{"fault", 500, fails(&eventstore.InvalidError{Field: "secret"}), postScripted, `{}`, nil, nil},
		{"fault", 500, func() { f.handle = func(context.Context, scripted) (bus.Reply, error) { panic("secret") } }, postScripted, `{}`, nil, nil},
		{"fault", 500, nil, "POST /homeless", `{}`, nil, nil},
		{"overloaded", 503, fails(&admission.OverloadedError{Reason: admission.QueueFull}), postScripted, `{}`, nil, hasRetryAfter},
		{"busy", 503, fails(&eventstore.ConflictError{}), postScripted, `{}`, nil, hasRetryAfter},
		{"timeout", 503, fails(context.DeadlineExceeded), postScripted, `{}`, nil, hasRetryAfter},
		{"unconfirmed", 503, fails(eventstore.ErrUnconfirmed), postScripted, `{}`, nil, hasRetryAfter},
		{"unconfirmed", 503, fails(errors.Join(eventstore.ErrUnconfirmed, eventstore.ErrTenantSuspended)), postScripted, `{}`, nil, hasRetryAfter},
		{"unavailable", 503, fails(fmt.Errorf("secret: %w", &net.OpError{Op: "dial", Err: errors.New("refused")})), postScripted, `{}`, nil, hasRetryAfter},
		{"unavailable", 503, waits(fmt.Errorf("secret: %w", &projection.RebuildingError{})), get, "", []string{tokenHeader}, hasRetryAfter},
		{"expired", 503, fails(&bus.ExpiredError{}), postScripted, `{}`, nil, func(a result) bool { return !hasRetryAfter(a) }},
		{"stale", 503, waits(&commandhttp.StaleError{Lag: commandhttp.Lag{Behind: 3}}), get, "", []string{tokenHeader}, hasRetryAfter},
		{"stale", 503, waits(&commandhttp.StaleError{}), post, one, []string{tokenHeader, "Prefer: handling=lenient"}, hasRetryAfter},
		{"stopped", 503, waits(commandhttp.AsWaitError(&readtoken.Behind{Reason: readtoken.Stopped, Projection: "balances", State: "paused"})), get, "", []string{tokenHeader}, hasRetryAfter},
		{"set-aside", 503, waits(commandhttp.AsWaitError(&readtoken.Behind{Reason: readtoken.Blocked, Projection: "balances", RetryAfter: 7 * time.Second})), get, "", []string{tokenHeader}, func(a result) bool {
			return a.header.Get("Retry-After") == "7" && strings.HasPrefix(a.body["detail"].(string), "the projection balances ")
		}},
		{"set-aside", 503, waits(commandhttp.AsWaitError(&readtoken.Behind{Reason: readtoken.Blocked})), post, one, []string{tokenHeader, "Prefer: handling=lenient"}, func(a result) bool {
			return a.header.Get("Retry-After") == "60"
		}},
	} {
		if c.before != nil {
			c.before()
		}
		seen[c.kind] = true
		method, path, _ := strings.Cut(c.request, " ")
		headers := c.headers
		switch {
		case slices.Contains(headers, "Idempotency-Key: -"):
			headers = nil
		case !slices.ContainsFunc(headers, func(h string) bool { return strings.HasPrefix(h, "Idempotency-Key") }):
			headers = append(headers, fmt.Sprint("Idempotency-Key: key-", i))
		}
		a := f.send(t, method, path, c.body, headers...)
		want := map[string]any{}
		if c.kind != "" {
			want = map[string]any{"type": "urn:bank:" + c.kind, "status": float64(c.status)}
			if a.body["title"] == nil || a.body["remedy"] == nil {
				t.Errorf("case %d, %s: the title or the remedy is missing: %s", i, c.request, a.text)
			}
		}
		a.expect(t, c.status, want)
		if c.check != nil && !c.check(a) {
			t.Errorf("case %d, %s %v: unexpected response %v %s", i, c.request, c.headers, a.header, a.text)
		}
		if strings.Contains(a.text, "secret") {
			t.Errorf("case %d, %s: the response reveals an internal error: %s", i, c.request, a.text)
		}
	}
	for _, kind := range problems.Types() {
		if !seen[kind.Name] && kind.Name != "watchers" { // TestStreamsAreBounded covers watchers
			t.Errorf("no case produces problem type %s", kind.Name)
		}
	}
	if lines := strings.Count(f.log.String(), "level=ERROR"); lines != 10 {
		t.Errorf("got %d logged errors, want 10:\n%s", lines, f.log)
	}
}

// handleWait calls the wait function of the current test case, if it has one.
func (f *fixture) handleWait(ctx context.Context, token eventstore.Token) error {
	if f.wait == nil {
		return nil
	}
	return f.wait(ctx, token)
}

func failWith(err error) func(context.Context, scripted) (bus.Reply, error) {
	return func(context.Context, scripted) (bus.Reply, error) { return bus.Reply{}, err }
}

func hasRetryAfter(a result) bool {
	n := a.header.Get("Retry-After")
	return n != "" && n != "0"
}

// GET /problems lists every type, and the documentation of Problems has the status of every built-in type.
func TestProblemList(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	a := f.send(t, http.MethodGet, "/problems", "")
	list, _ := a.body["problems"].([]any)
	if len(list) != len(problems.Types()) || len(list) < 25 {
		t.Errorf("got %d listed types, want %d", len(list), len(problems.Types()))
	}
	table, err := os.ReadFile("registry.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range problems.Types() {
		row := regexp.MustCompile(fmt.Sprintf(`//\t%d  .*\b%s\b`, kind.Status, kind.Name))
		if kind.For == nil && !row.Match(table) {
			t.Errorf("the documentation does not say that %s is %d", kind.Name, kind.Status)
		}
		one := f.send(t, http.MethodGet, "/problems/"+kind.Name, "")
		one.expect(t, http.StatusOK, map[string]any{"type": problems.URI(kind.Name), "title": kind.Title, "status": float64(kind.Status)})
	}
}

func TestRegistry(t *testing.T) {
	t.Parallel()
	p := commandhttp.NewProblems("https://bank.example/problems/",
		commandhttp.ProblemType{Name: "stale", Title: "The balance is not there yet"},
		commandhttp.ProblemType{Name: "frozen", Status: http.StatusLocked, Title: "The account is frozen"})
	types := p.Types()
	if types[0].Status != http.StatusServiceUnavailable || types[0].Remedy == "" || types[1].Status != http.StatusLocked {
		t.Errorf("got types %+v, want the built-in status and remedy for stale, and 423 for frozen", types[:2])
	}
	if got := p.URI("frozen"); got != "https://bank.example/problems/frozen" {
		t.Errorf("got URI %q, want the base followed by the name", got)
	}
	for name, bad := range map[string][]commandhttp.ProblemType{
		"invalid name":            {{Name: "No", Title: "x"}},
		"no name":                 {{Title: "x"}},
		"no title":                {{Name: "no"}},
		"duplicate name":          {{Name: "no", Title: "x"}, {Name: "no", Title: "x"}},
		"success status":          {{Name: "no", Title: "x", Status: 200}},
		"changed built-in status": {{Name: "stale", Title: "x", Status: 500}},
		"five-digit status":       {{Name: "no", Title: "x", Status: 60000}},
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: NewProblems did not panic", name)
				}
			}()
			commandhttp.NewProblems("", bad...)
		}()
	}
}

func TestConfig(t *testing.T) {
	t.Parallel()
	_, err := commandhttp.New(commandhttp.Config{Caller: commandhttp.Anonymous, Time: -1, Streams: -1, Prefix: "v1/"})
	for _, want := range []string{"Config.Bus", "Config.Time", "Config.Streams", "Config.Prefix"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want it to mention %s", err, want)
		}
	}
}

// A Problem from a handler keeps its fields and headers, and gets its defaults from the registry.
func TestCustomProblem(t *testing.T) {
	t.Parallel()
	f := newFixture(t, nil)
	f.handle = failWith(&commandhttp.Problem{
		Kind: "funds", Field: "cents", Value: "9", Detail: "there are 3", Extensions: map[string]any{"balance": 3, "title": "no"},
		RetryAfter: 1500 * time.Millisecond, Header: http.Header{"X-More": {"yes"}},
	})
	a := f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: a")
	const want = `{"type":"urn:bank:funds","title":"Not enough money","status":422,"detail":"there are 3","field":"cents","value":"9","remedy":"take less","balance":3}` + "\n"
	if a.text != want || a.header.Get("Retry-After") != "2" || a.header.Get("X-More") != "yes" {
		t.Errorf("got %v %s, want Retry-After, X-More and %s", a.header, a.text, want)
	}
	f.handle = failWith(&commandhttp.Problem{Kind: "unheard-of"})
	f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: b").expect(t, http.StatusInternalServerError, nil)
	f.handle = failWith(&commandhttp.Problem{Extensions: map[string]any{"bad": func() {}}})
	f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: c").expect(t, http.StatusInternalServerError, nil)
	f.handle = failWith(&aggregate.ExistsError{})
	f.send(t, http.MethodPost, "/anything", `{}`, "Idempotency-Key: d").expect(t, http.StatusConflict, nil)
}
