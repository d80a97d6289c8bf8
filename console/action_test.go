package console_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// probeLog records the runs of the probe action. The reason "fail" makes it fail.
type probeLog struct {
	mu   sync.Mutex
	runs []string
}

func (l *probeLog) run(_ context.Context, _ *pgxpool.Pool, user, reason string) error {
	if reason == "fail" {
		return errors.New("the saga has ended")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.runs = append(l.runs, user+": "+reason)
	return nil
}

func (l *probeLog) all() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.runs)
}

func (l *probeLog) want(t *testing.T, runs ...string) {
	t.Helper()
	if got := l.all(); !slices.Equal(got, runs) {
		t.Errorf("runs: %q, want %q", got, runs)
	}
}

func TestActionNeedsConfirmationAndReason(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	var log probeLog
	b := serve(t, console.Probe{Run: log.run}.In(newConsole(t, app, admit(operator))), "/")

	form := b.get("probe").want(200, "Probe?").lacks("data-refresh").form
	b.get("probe?" + form("by GET").Encode()).want(200)
	b.send("PUT", "probe", form("by PUT")).want(405)
	b.send("POST", "schedules", nil).want(405)
	b.send("POST", "probe", url.Values{"reason": {"unconfirmed"}}).want(400, "not confirmed")
	b.send("POST", "probe", form(" \t")).want(400, "Enter a reason")
	b.send("POST", "probe", form(strings.Repeat("é", 501))).want(400, "501 characters")
	b.send("POST", "probe", form(strings.Repeat("x", 300_000))).want(400, "262,144 bytes")
	b.send("POST", "probe", form("fail")).want(409, "the saga has ended", `value="fail"`)
	log.want(t)

	b.send("POST", "probe", form(" <b>größe</b>;\r\n100% ")).want(200, "Probed: <b>größe</b>; 100%").lacks("<b>")
	b.get("schedules").want(200).lacks("Probed")
	log.want(t, "ada: <b>größe</b>; 100%")
}

func TestActionChecksTheOrigin(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	ui, err := console.New(app, console.Config{Authorize: admit(operator), TrustedOrigins: []string{"http://ops.example/"}})
	livetest.Check(t, err)
	defer ui.Close()
	var log probeLog
	b := serve(t, console.Probe{Run: log.run}.In(ui), "/")
	for _, b.header = range []http.Header{{"Sec-Fetch-Site": {"cross-site"}}, {"Sec-Fetch-Site": {"same-site"}}, {"Origin": {"http://other.example"}}} {
		b.act("probe", "foreign").want(403, "another origin")
	}
	for _, b.header = range []http.Header{{"Sec-Fetch-Site": {"same-origin"}}, {"Origin": {"http://ops.example"}}} {
		b.act("probe", "own").want(200)
	}
	log.want(t, "ada: own", "ada: own")
}

// postForm submits form to the probe without a server and returns the response.
func postForm(ctx context.Context, h http.Handler, form url.Values) *httptest.ResponseRecorder {
	req := httptest.NewRequestWithContext(ctx, "POST", "http://localhost/probe", strings.NewReader(form.Encode()))
	req.RemoteAddr = "127.0.0.1:1"
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, req)
	return w
}

func TestDoubleSubmitRunsOnce(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	var log probeLog
	probe := console.Probe{Run: log.run, State: func() string { return strings.Join(log.all(), "") }}
	handler := probe.In(newConsole(t, app, admit(operator)))
	b := serve(t, handler, "/")
	form := b.get("probe").form("once")

	aborted, abort := context.WithCancel(t.Context())
	abort()
	var clicks sync.WaitGroup
	for range 8 {
		clicks.Go(func() {
			if status := postForm(aborted, handler, form).Code; status != http.StatusSeeOther {
				t.Errorf("status %d, want a redirect", status)
			}
		})
	}
	clicks.Wait()
	b.send("POST", "probe", form).want(200, "Probed: once")

	replica := serve(t, probe.In(newConsole(t, app, admit(operator))), "/")
	replica.send("POST", "probe", form).want(409, "The state has changed")
	log.want(t, "ada: once")
}

func TestLimitsAndClose(t *testing.T) {
	t.Parallel()
	app, pool := emptyApp(t)
	ui := newConsole(t, app, admit(operator))
	var waiting atomic.Int32
	release := make(chan struct{})
	handler := console.Probe{Run: func(ctx context.Context, own *pgxpool.Pool, _, _ string) error {
		var timeout string
		if err := own.QueryRow(t.Context(), "SELECT current_setting('statement_timeout')").Scan(&timeout); err != nil || timeout != "5s" {
			t.Errorf("statement_timeout is %q (error %v), want 5s", timeout, err)
		}
		if n := own.Stat().MaxConns(); n != 3 {
			t.Errorf("the pool allows %d connections, want 3", n)
		}
		waiting.Add(1)
		<-release
		if <-ctx.Done(); own.Ping(t.Context()) == nil {
			t.Error("the pool is open after Close")
		}
		return ctx.Err()
	}}.In(ui)
	b := serve(t, handler, "/")
	confirmation := b.get("probe").want(200)

	var requests sync.WaitGroup
	defer requests.Wait()
	defer close(release)
	for i := range console.MaxRequests {
		form := confirmation.form("wait")
		form.Set("nonce", strings.Repeat("n", i+1))
		requests.Go(func() { postForm(t.Context(), handler, form) })
	}
	livetest.Eventually(t, "all requests wait", func() bool { return waiting.Load() == console.MaxRequests })
	b.get("").want(503, "The console is busy")
	const connections = "(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'daybook-console')"
	livetest.Until(t, pool, "at most three connections", "SELECT "+connections+" BETWEEN 1 AND 3")
	ui.Close()
	livetest.Until(t, pool, "the connections close", "SELECT 0 = "+connections)
}
