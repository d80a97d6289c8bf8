//go:build unix

package pgbouncer

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestSessionMode(t *testing.T) {
	url := serveInMode(t, "session")
	cfg, err := pgxpool.ParseConfig(url)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	app := daybook.New(pool, daybook.Config{Store: postgres.Config{SessionPooler: true}})
	defer app.Close()
	app.Project(scaledView("totals", 1, false))
	check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Until(t, pool, "the App listens", "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND query LIKE 'LISTEN%')")

	ui, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Role: console.Viewer}, nil
	}})
	check(t, err)
	defer ui.Close()
	w := httptest.NewRecorder()
	if ui.ServeHTTP(w, httptest.NewRequest("GET", "/projections", nil)); w.Code != http.StatusOK {
		t.Errorf("the console answers %d:\n%s", w.Code, w.Body)
	}
	stop()
	build(t, "./cmd/daybook").run(t, url, "totals", "projection", "list", "--session-pooler")
}
