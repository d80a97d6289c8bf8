//go:build unix

package pgbouncer

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestConsole(t *testing.T) {
	url := serveUnprepared(t)
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	app := daybook.New(livetest.Connect(t, cfg), daybook.Config{})
	defer app.Close()
	app.Project(scaledView("totals", 1, false))
	check(t, app.Migrate(t.Context()))
	ui, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Role: console.Viewer}, nil
	}})
	check(t, err)
	defer ui.Close()
	get := func(path string, status int, text string) {
		t.Helper()
		w := httptest.NewRecorder()
		ui.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != status || !strings.Contains(w.Body.String(), text) {
			t.Fatalf("%s: status %d, want %d and %q:\n%s", path, w.Code, status, text, w.Body)
		}
	}
	for _, path := range []string{"/", "/streams", "/search?q=1", "/projections", "/projection?name=totals", "/sagas", "/deadletters", "/schedules"} {
		get(path, 200, "Daybook")
	}

	// A statement that times out must also end on the server.
	cfg = cfg.Copy()
	cfg.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec
	tx, err := livetest.Connect(t, cfg).Begin(t.Context())
	check(t, err)
	defer tx.Rollback(context.Background())
	livetest.Exec(t, tx, "LOCK daybook.schedules")
	get("/schedules", 503, "did not answer in time")
	livetest.Until(t, tx, "the statement is cancelled", "SELECT NOT EXISTS (SELECT FROM pg_locks WHERE relation = 'daybook.schedules'::regclass AND NOT granted)")
	check(t, tx.Rollback(t.Context()))
	get("/schedules", 200, "No scheduled jobs")
	checkNoLeaks(t, url)
}
