package commandhttp_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// The API serves a command and a query of an App. A real program passes an http.Server to daybook.Serve.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		seats := daybook.Aggregate(app, seatType)
		daybook.Command(app, "seat.take", seats, Take.Decide)

		api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
		if err != nil {
			return err
		}
		defer api.Close()
		commandhttp.Command(api, "PUT /seats/{seat}", commandhttp.Endpoint[Take]{
			To:      func(r *http.Request, _ Take) string { return r.PathValue("seat") },
			IfMatch: commandhttp.Optional,
		})
		commandhttp.Query(api, "GET /seats/{seat}", commandhttp.Read[aggregate.Loaded[Seat]]{
			SQLReads: commandhttp.NoSQL,
			Load: func(ctx context.Context, r *http.Request) (aggregate.Loaded[Seat], error) {
				return seats.Load(ctx, r.PathValue("seat"))
			},
			Version: func(s aggregate.Loaded[Seat]) eventstore.Version { return s.Version },
			Render:  func(s aggregate.Loaded[Seat]) any { return s.State },
		})
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		put := httptest.NewRequestWithContext(ctx, "PUT", "/seats/12A", strings.NewReader(`{"by":"ada"}`))
		put.Header.Set("Content-Type", "application/json")
		put.Header.Set("Idempotency-Key", `"request-1"`)
		w := httptest.NewRecorder()
		api.ServeHTTP(w, put)
		fmt.Println(w.Code, w.Header().Get("Etag"))

		w = httptest.NewRecorder()
		api.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/seats/12A", nil))
		fmt.Println(w.Code, w.Body)
		return nil
	})
	// Output:
	// 204 "v1"
	// 200 {"By":"ada"}
}
