package window_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

func TestReadsUseOnlyVersionsWithTheSameWindows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	cfg := counting("clicks")
	v1 := window.New(cfg)
	cfg.Version = 2
	same := window.New(cfg)
	cfg.Version, cfg.Windows = 3, window.Tumbling(time.Minute)
	wider := window.New(cfg)
	w := newFixture(t, v1)
	w.start(projection.Config{}, v1)
	token := w.append("a", clicksAt(1, 11)...)
	livetest.Check(t, projector.Install(w.ctx, w.pool, same))
	expect(t, "same windows", rowsOf(w, same, token), "0=1/open 10=1/open")
	livetest.Check(t, projector.Install(w.ctx, w.pool, wider))
	_, _, err := wider.Find(w.ctx, w.pool, projection.Query{})
	if _, ok := errors.AsType[*projection.RebuildingError](err); !ok {
		t.Fatalf("got %v, want a RebuildingError", err)
	}
	w.start(projection.Config{}, wider)
	expect(t, "new version", rowsOf(w, wider, token), "0=2/open")
	expect(t, "retired version", rowsOf(w, v1, w.append("a", click{Second: 12})), "0=1/open 10=2/open")
}

func TestFirstBuildInBulk(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := window.New(frozen(counting("clicks")))
	w := newFixture(t)
	for _, second := range []int64{1, 11, 21, 2} {
		w.append("a", slices.Repeat(clicksAt(second), 400)...)
	}
	w.flush(v)
	token := w.append("a", clicksAt(22, 35)...)
	livetest.Check(t, projector.Install(w.ctx, w.pool, v))
	w.start(projection.Config{}, v)
	expect(t, "rows", rowsOf(w, v, token), "0=400 10=400 20=401/corrected 30=1/open")
	expect(t, "late events", livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM readmodels.clicks_late"), 400)
}

// If other streams continued, they would close the windows of the failed event and of the events behind it.
func TestFailedEventStopsTheWatermarkUntilFixed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broken := window.New(folding("clicks", func(n int, c click) (int, error) {
		if c.Second == 2 {
			return 0, errors.New("unknown page")
		}
		return n + 1, nil
	}))
	w := newFixture(t, broken)
	w.appendEach("a", clicksAt(1, 2, 3)...)
	token := w.append("b", clicksAt(4, 30)...)
	err := w.runner(projection.Config{Attempts: 1}, broken).catchUp(w.ctx, token)
	if _, ok := errors.AsType[*projection.StoppedError](err); !ok || !strings.Contains(err.Error(), "unknown page") {
		t.Fatalf("got %v, want a StoppedError with the cause", err)
	}
	expect(t, "while stopped", rowsOf(w, broken, eventstore.Token{}), "0=1/open")

	fixed := window.New(counting("clicks"))
	w.start(projection.Config{}, fixed)
	livetest.Until(t, w.pool, "the window fires", "SELECT bool_or(window_status = 'final') FROM readmodels.clicks")
	expect(t, "after the fix", rowsOf(w, fixed, token), "0=4 30=1/open")
	expect(t, "late events", livetest.QueryValue[int](t, w.pool, "SELECT count(*) FROM readmodels.clicks_late"), 0)
}

func TestConsoleShowsWindows(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) { app.Project(window.New(counting("clicks"))) })
	app.Settle(t)
	c, err := console.New(app.App, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
		return console.User{Name: "test", Role: console.Operator}, nil
	}})
	livetest.Check(t, err)
	defer c.Close()
	request, response := httptest.NewRequest(http.MethodGet, "http://127.0.0.1/projection?name=clicks", nil), httptest.NewRecorder()
	c.ServeHTTP(response, request)
	expect(t, "status", response.Code, http.StatusOK)
	for text, want := range map[string]bool{"clicks": true, "projection-rebuild": true, "projection-verify": false} {
		expect(t, "page contains "+text, strings.Contains(response.Body.String(), text), want)
	}
}
