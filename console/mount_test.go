package console_test

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestMountsUnderAnyPrefix(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app, _ := emptyApp(t)
	ui := console.Probe{Run: new(probeLog).run}.In(newConsole(t, app, admit(operator)))
	backend, err := url.Parse(serve(t, ui, "/internal/").base)
	livetest.Check(t, err)
	transport := new(http.Transport)
	defer transport.CloseIdleConnections()
	proxy := &httputil.ReverseProxy{Transport: transport, Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(backend) }}

	mux := http.NewServeMux()
	for pattern, handler := range map[string]http.Handler{
		"/plain/": ui, "/tenant/{id}/sagas/": ui, "/both": ui, "/both/": ui,
		"/slash/": http.StripPrefix("/slash/", ui), "/": http.StripPrefix("/stripped", ui), "/proxied/": http.StripPrefix("/proxied", proxy),
	} {
		mux.Handle(pattern, handler)
	}
	b := serve(t, mux, "")
	for _, prefix := range []string{"/plain", "/tenant/7/sagas", "/both", "/slash", "/stripped", "/proxied"} {
		home := b.get(prefix).want(200, "Nothing needs attention")
		if policy := home.header.Get("Content-Security-Policy"); !strings.Contains(policy, "default-src 'none'") || strings.Contains(policy, "unsafe") {
			t.Errorf("Content-Security-Policy is %q, want a strict one", policy)
		}
		for _, match := range regexp.MustCompile(`(?:href|src|action)="([^"]*)"`).FindAllStringSubmatch(home.body, -1) {
			target, err := home.url.Parse(match[1])
			if err != nil || !strings.HasPrefix(target.String(), b.base+prefix+"/") {
				t.Fatalf("%q leaves %s (error %v)", match[1], prefix, err)
			}
			if strings.HasPrefix(match[1], "console.") {
				b.get(target.RequestURI()).want(200)
			}
		}
		if result := b.act(prefix+"/probe", "why").want(200, "Probed: why"); result.url.Path != prefix+"/schedules" {
			t.Errorf("an action under %s ends at %s", prefix, result.url)
		}
		b.get(prefix+"/typo").want(404, "no page at this address")
	}
}

func TestServesBeforeRegistrationAndMigration(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t)
	app := daybook.New(pool, daybook.Config{Schema: "Shop Events", Roles: []daybook.Role{daybook.API}})
	defer app.Close()
	b := visit(t, app, viewer)
	b.get("").want(503, "No event store", "daybook migrate", "data-refresh")
	app.Sagas(reminderSaga) // panics if the request ended registration
	registerTickets(app)
	livetest.Check(t, app.Migrate(t.Context()))
	b.get("").want(200, "saga-reminder", "no worker")
	b.get("schedules").want(200, "No scheduled jobs", "No overdue timers")

	livetest.Exec(t, pool, `DELETE FROM "Shop Events".migrations WHERE version > 8`)
	visit(t, app, viewer).get("").want(503, "The schema needs a migration", "version 8")
}

func TestExplainsDatabaseFailuresAndRecovers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	owner := pgtest.New(t)
	pool := livetest.RuntimeRole(t, owner, pgsql.DefaultSchema)
	login := pool.Config().ConnConfig
	role := pgsql.Quote(login.User)
	ui := newConsole(t, appOn(t, pool), admit(viewer))
	b := serve(t, ui, "/")
	b.get("").want(200)
	b.get("schedules").want(200)

	livetest.Exec(t, owner, "ALTER ROLE "+role+" NOLOGIN")
	livetest.Until(t, owner, "the sessions end", "SELECT count(pg_terminate_backend(pid)) = 0 FROM pg_stat_activity WHERE usename = $1", login.User)
	for range 4 { // on each broken connection, then on a new one
		b.get("").want(503, "The database is unavailable", "data-refresh").lacks(login.Password)
	}
	livetest.Exec(t, owner, "ALTER ROLE "+role+" LOGIN")
	b.get("").want(200)

	livetest.Exec(t, owner, "REVOKE ALL ON daybook.schedules FROM "+role)
	b.get("schedules").want(503, "daybook grants")

	ui.Close()
	b.get("").want(503, "The console has stopped")
}

func TestBadParametersAreExplained(t *testing.T) {
	t.Parallel()
	app, _ := emptyApp(t)
	b := visit(t, app, viewer)
	for address, want := range map[string]string{
		"?range=week": "Use 5m, 1h or 24h", "schedule?job=%00": "NUL", "schedule?job=%ff": "UTF-8", "schedule?job=100%": "malformed",
		"?q=" + strings.Repeat("x", 20_000): "shorter",
	} {
		b.get(address).want(400, want)
	}
	b.get("schedule?job=%3Cb%3E").want(404, "<b>").lacks("<b>")
}
