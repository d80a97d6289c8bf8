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

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/viewhttp"
)

type (
	Account   struct{ Balance int64 } // the state
	Deposit   struct{ Cents int64 }   // a command
	Deposited struct{ Cents int64 }   // an event
)

func (a Account) Evolve(e Deposited) Account          { return Account{a.Balance + e.Cents} }
func (c Deposit) Decide(Account) ([]Deposited, error) { return []Deposited{{c.Cents}}, nil }

var (
	Events      = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
	AccountType = aggregate.Define("account", Account.Evolve, Events)
)

// Balance is the row of one account.
type Balance struct{ Cents int64 }

func (b Balance) deposited(e projection.Event[Deposited]) Balance {
	return Balance{b.Cents + e.Payload.Cents}
}

var Balances = projection.View[string, Balance]{
	Name: "balances", Version: 1, Events: Events,
	Folds: []projection.Fold[string, Balance]{projection.On(projection.ByStream, Balance.deposited)},
}

// userOf stands in for the application's authentication.
func userOf(*http.Request) string { return "ada" }

// The client gets null while the account has no row, and then the balance.
func Example() {
	livetest.Example(func(ctx context.Context, pool *pgxpool.Pool) error {
		app := daybook.New(pool, daybook.Config{})
		defer app.Close()
		daybook.Command(app, "account.deposit", daybook.Aggregate(app, AccountType), Deposit.Decide)
		app.Project(Balances)
		if err := app.Migrate(ctx); err != nil {
			return err
		}

		mux := http.NewServeMux()
		mux.Handle("GET /balances/{id}", viewhttp.NewHandler(Balances, pool, func(r *http.Request) (string, error) {
			if r.PathValue("id") != userOf(r) {
				return "", errors.New("not the user's account") // 403
			}
			return r.PathValue("id"), nil
		}))
		server := httptest.NewServer(mux)
		defer server.Close()

		return app.Run(ctx, func(ctx context.Context) error {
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
					if _, err := app.Send(ctx, "ada", Deposit{Cents: 100}); err != nil {
						return err
					}
				}
			}
			return lines.Err()
		})
	})
	// Output:
	// null
	// {"Cents":100}
}
