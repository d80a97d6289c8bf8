package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/projection"
)

func addQueries(api *commandhttp.API, pool *pgxpool.Pool) {
	// region query
	commandhttp.Query(api, "GET /balances/{id}", commandhttp.Read[Balance]{
		SQLReads: commandhttp.NoSQL,
		Load: func(ctx context.Context, r *http.Request) (Balance, error) {
			return Balances.Get(ctx, pool, r.PathValue("id"))
		},
	})
	// endregion
	// region sql
	waiter := projection.NewWaiter(pool, projection.WaiterConfig{})
	commandhttp.Query(api, "GET /highest", commandhttp.Read[int64]{
		SQLReads: waiter.For(Balances),
		Load: func(ctx context.Context, _ *http.Request) (cents int64, err error) {
			err = pool.QueryRow(ctx, `SELECT coalesce(max(cents), 0) FROM readmodels.balance`).Scan(&cents)
			return cents, err
		},
	})
	// endregion
}

func TestHTTPGuideReadsItsWrites(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, register)
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	check(t, err)
	addQueries(api, app.Pool)
	for i := 1; i <= 30; i++ {
		reply, err := app.Send(t.Context(), "ada", Deposit{Cents: 1})
		check(t, err)
		r := httptest.NewRequest(http.MethodGet, []string{"/balances/ada", "/highest"}[i%2], nil)
		r.Header.Set(commandhttp.TokenHeader, reply.Token.String())
		r.Header.Set("Prefer", "wait=30")
		w := httptest.NewRecorder()
		api.ServeHTTP(w, r)
		if w.Code != http.StatusOK || !strings.Contains(w.Body.String(), fmt.Sprint(i)) {
			t.Errorf("%s after %d deposits: got %d %s", r.URL, i, w.Code, w.Body)
		}
	}
}
