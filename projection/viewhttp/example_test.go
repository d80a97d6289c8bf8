package viewhttp_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

type (
	Deposited struct{ Cents int64 }
	Balance   struct{ Cents int64 }
)

var Events = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))

var Balances = projection.View[string, Balance]{
	Name: "balances", Version: 1, Events: Events,
	Folds: []projection.Fold[string, Balance]{
		projection.On(projection.ByStream, func(b Balance, e projection.Event[Deposited]) Balance {
			return Balance{b.Cents + e.Payload.Cents}
		}),
	},
}

// userOf stands in for the application's authentication.
func userOf(*http.Request) string { return "ada" }

// The client gets null while the account has no row, and then the balance.
func ExampleNewHandler() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
		mux := http.NewServeMux()
		mux.Handle("GET /balances/{id}", viewhttp.NewHandler(Balances, pool, func(r *http.Request) (string, error) {
			if r.PathValue("id") != userOf(r) {
				return "", errors.New("not the user's account") // 403
			}
			return r.PathValue("id"), nil
		}))
		server := httptest.NewServer(mux)
		defer server.Close()

		// An App installs and runs the view for you.
		if err := projection.Install(ctx, pool, Balances); err != nil {
			return err
		}
		runner, err := projection.NewRunner(pool, store.Log(), projection.Config{}, Balances)
		if err != nil {
			return err
		}
		deposit := func() error {
			event, err := Events.Encode(Deposited{Cents: 100})
			if err != nil {
				return err
			}
			result, err := store.Append(ctx, eventstore.To(eventstore.StreamID{Category: "account", ID: "ada"}, eventstore.AnyVersion, event))
			if err != nil {
				return err
			}
			return runner.CatchUp(ctx, result.Token)
		}

		response, err := server.Client().Get(server.URL + "/balances/ada")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		lines := bufio.NewScanner(response.Body)
		for lines.Scan() {
			if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
				if fmt.Println(data); data != "null" {
					break
				}
				if err := deposit(); err != nil {
					return err
				}
			}
		}
		return lines.Err()
	})
	// Output:
	// null
	// {"Cents":100}
}
