package failover

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

func TestRequestsTokenHoldsOnAStandby(t *testing.T) {
	r := newReplicated(t)
	standby := r.standby(nil)
	lagging := r.connect(standby)
	r.wantSums(lagging, 1, atLeast(r.deposit(), timeout)...)
	resume := r.pause(standby)
	token := r.deposit()
	want := func(pool *pgxpool.Pool, prefer string, status int, text string) {
		t.Helper()
		for _, view := range []projection.View[string, balance]{r.async, r.inline} {
			api, err := commandhttp.New(commandhttp.Config{Bus: buses.New(buses.Config{}), Time: timeout, Caller: commandhttp.Anonymous})
			check(t, err)
			commandhttp.Query(api, "GET /", commandhttp.Read[balance]{
				SQLReads: commandhttp.NoSQL,
				Load:     func(ctx context.Context, _ *http.Request) (balance, error) { return view.Get(ctx, pool, "all") },
			})
			request := httptest.NewRequest(http.MethodGet, "/", nil)
			request.Header.Set(commandhttp.TokenHeader, token.String())
			request.Header.Set("Prefer", prefer)
			w := httptest.NewRecorder()
			api.ServeHTTP(w, request)
			if w.Code != status || !strings.Contains(w.Body.String(), text) {
				t.Errorf("%s: got %d %s, want %d with %q", view.Name, w.Code, w.Body, status, text)
			}
		}
	}
	want(lagging, "wait=0", http.StatusServiceUnavailable, "stale")

	// Each connection of this pool serves one call, and the next one goes to the other server.
	cfg := r.connect(standby, r.primary.Load()).Config()
	cfg.MaxConns = 1
	cfg.AfterRelease = func(*pgx.Conn) bool { return false }
	want(livetest.Connect(t, cfg), "wait=30", http.StatusOK, "2")

	resume()
	want(lagging, "wait=30", http.StatusOK, "2")
}
