package console_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestOverviewAndHealthNameTheHolderOfALock(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { apptest.RegisterOrders(app) }, daybook.API))
	ui, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Role: console.Viewer}, nil
	}})
	livetest.Check(t, err)
	defer ui.Close()
	app.Health(t.Context()) // it must not rely on this reading

	tables := livetest.QueryColumn[string](t, pool, "SELECT 'daybook.' || tablename FROM pg_tables WHERE schemaname = 'daybook'")
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(context.Background())
	livetest.Eventually(t, "all tables are locked", func() bool {
		_, err := tx.Exec(t.Context(), "SAVEPOINT attempt; LOCK "+strings.Join(tables, ", ")+" NOWAIT") // waiting could deadlock with the App
		if err != nil {
			livetest.Exec(t, tx, "ROLLBACK TO attempt")
		}
		return err == nil
	})
	holder := fmt.Sprintf("by process %d ", tx.Conn().PgConn().PID())

	var page sync.WaitGroup
	defer page.Wait()
	page.Go(func() {
		w := httptest.NewRecorder()
		ui.ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		body := w.Body.String()
		if w.Code != http.StatusOK || !strings.Contains(body, holder) || strings.Contains(body, "No consumers") || strings.Contains(body, "none waiting") {
			t.Errorf("status %d, want the holder and no figures:\n%s", w.Code, body)
		}
	})
	var reason string
	livetest.Eventually(t, "Health names the holder", func() bool {
		reason = app.Health(t.Context()).Reason
		return strings.Contains(reason, holder)
	}, func() string { return reason })
}
