package e2e_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

type (
	firstOffer struct {
		Cents int64
		Terms struct{ Days int }
		ID    string `daybook:"id" json:"-"`
	}
	laterOffer struct {
		Cents int64
		Terms struct {
			Days int
			Fee  int64 `oldcode:"wait"`
		}
		ID   string `daybook:"id" json:"-"`
		Memo string `oldcode:"ignore"`
	}
)

// serveOffers migrates a release with the command C. It has an endpoint, and lenient handlers that send and queue.
func serveOffers[C any](t *testing.T, pool *pgxpool.Pool, id func(C) string) (post func(path, key, body string) *httptest.ResponseRecorder) {
	app := apptest.New(t, pool, func(app *daybook.App) {
		orders := apptest.RegisterOrders(app)
		daybook.Transaction(app, "offer", func(_ context.Context, w *aggregate.Work, c C) (string, error) {
			orders.In(w, id(c)).Append(apptest.Placed{})
			return id(c), nil
		})
	})
	livetest.Check(t, app.Migrate(t.Context()))
	api := newAPIClient(t, app).API
	commandhttp.Command(api, "POST /endpoint", commandhttp.Endpoint[C]{})
	mux := http.NewServeMux()
	mux.Handle("/endpoint", api)
	mux.Handle("/{way}", api.Middleware(withoutSQL)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var c C
		body, err := io.ReadAll(r.Body)
		livetest.Check(t, err)
		livetest.Check(t, json.Unmarshal(body, &c))
		var answer any
		if r.PathValue("way") == "queue" {
			answer, err = app.Enqueue(r.Context(), "", c)
		} else {
			answer, _, err = app.Call[string](r.Context(), "", c)
		}
		if err != nil {
			api.WriteError(w, r, err)
			return
		}
		livetest.Check(t, commandhttp.WriteJSON(w, http.StatusOK, answer))
	})))
	return func(path, key, body string) *httptest.ResponseRecorder {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), "POST", path, strings.NewReader(body))
		r.Header = http.Header{commandhttp.KeyHeader: {key}, "Content-Type": {"application/json"}}
		mux.ServeHTTP(w, r)
		return w
	}
}

func TestRetryWithAMemberThatOneReleaseLacks(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	first := serveOffers(t, pool, func(c firstOffer) string { return c.ID })
	later := serveOffers(t, pool, func(c laterOffer) string { return c.ID })
	const body, otherBody = `{"Cents":5,"Terms":{"Fee":1},"Memo":"a"}`, `{"Cents":5,"Terms":{"Fee":2},"Memo":"a"}`

	for _, path := range []string{"/send", "/queue"} {
		for order, pair := range map[string][2]*httptest.ResponseRecorder{
			"upgrade":  {first(path, path+"1", body), later(path, path+"1", body)},
			"rollback": {later(path, path+"2", body), first(path, path+"2", body)},
		} {
			if a, b := pair[0], pair[1]; a.Code != http.StatusOK || b.Code != a.Code || a.Body.String() != b.Body.String() {
				t.Errorf("%s, %s: got %d %s, and then %d %s", path, order, a.Code, a.Body, b.Code, b.Body)
			}
		}
		if w := later(path, path+"2", otherBody); w.Code != http.StatusUnprocessableEntity {
			t.Errorf("%s: another fee under a used key got %d %s", path, w.Code, w.Body)
		}
	}

	for i, c := range []struct {
		w    *httptest.ResponseRecorder
		want int
	}{
		{first("/endpoint", "e", body), http.StatusBadRequest},
		{later("/endpoint", "e", body), http.StatusOK},
		{first("/endpoint", "e", body), http.StatusServiceUnavailable},
		{later("/endpoint", "e", body), http.StatusOK},
		{later("/endpoint", "e", otherBody), http.StatusUnprocessableEntity},
	} {
		if c.w.Code != c.want {
			t.Errorf("request %d to the endpoint: got %d %s, want %d", i, c.w.Code, c.w.Body, c.want)
		}
	}
	if got := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.events"); got != 3 {
		t.Errorf("got %d events, want 3", got)
	}
}
