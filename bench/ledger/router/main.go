// Command router sends commands through the middleware of commandhttp to a default App. The benchmark builds it with this
// tree and with the latest release, so it may use only the release's API.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/bench/callers"
	"github.com/daybook-go/daybook/bench/child"
	"github.com/daybook-go/daybook/eventstore"
)

const callerCount, accountsEach = 32, 100

type (
	deposit struct {
		Cents int64  `json:"cents"`
		Note  string `json:"note"`
	}
	deposited deposit
)

func (d deposit) decide(int64) ([]deposited, error) { return []deposited{deposited(d)}, nil }

var account = aggregate.Define("account", func(balance int64, e deposited) int64 { return balance + e.Cents },
	eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited")))

func main() { child.Main(func() error { return serve(context.Background()) }) }

// serve answers each order, which is a duration, with the commands per second in that time.
func serve(ctx context.Context) error {
	cfg, err := pgxpool.ParseConfig(os.Getenv("DAYBOOK_BENCH_SERVER"))
	if err != nil {
		return err
	}
	cfg.ConnConfig.Database = os.Getenv("DAYBOOK_BENCH_DATABASE")
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	app := daybook.New(pool, daybook.Config{})
	defer app.Close()
	daybook.Command(app, "account.deposit", daybook.Aggregate(app, account), deposit.decide)
	if err := app.Migrate(ctx); err != nil {
		return err
	}
	handler, err := newHandler(app)
	if err != nil {
		return err
	}
	server := httptest.NewServer(handler)
	defer server.Close()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: callerCount}}
	var sent atomic.Int64
	return child.Serve(func(d time.Duration) (float64, error) {
		rate, err := callers.PerSecond(ctx, callerCount, d, func(ctx context.Context, caller, n int) error {
			sent.Add(1)
			return post(ctx, client, fmt.Sprintf("%s/%d.%d", server.URL, caller, n%accountsEach))
		})
		if err != nil {
			return 0, err
		}
		var stored int64
		if err = pool.QueryRow(ctx, `SELECT count(*) FROM daybook.events`).Scan(&stored); err == nil && stored != sent.Load() {
			err = fmt.Errorf("%d commands have stored %d events", sent.Load(), stored)
		}
		return rate, err
	})
}

func newHandler(app *daybook.App) (http.Handler, error) {
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: func(*http.Request) (commandhttp.Caller, error) {
		return commandhttp.Caller{Actor: "ada"}, nil
	}})
	if err != nil {
		return nil, err
	}
	var routes commandhttp.Routes
	if field := reflect.ValueOf(&routes).Elem().FieldByName("SQLReads"); field.IsValid() { // release 0.7 lacks it
		field.Set(reflect.ValueOf(func(context.Context) error { return nil }))
	}
	send := func(r *http.Request) error {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return err
		}
		command, err := commandhttp.DecodeJSON[deposit](body)
		if err == nil {
			_, err = app.Send(r.Context(), r.URL.Path[1:], command)
		}
		return err
	}
	return api.Middleware(routes)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := send(r); err != nil {
			api.WriteError(w, r, err)
		}
	})), nil
}

func post(ctx context.Context, client *http.Client, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(`{"note": "a small deposit", "cents": 1}`))
	if err != nil {
		return err
	}
	request.Header = http.Header{"Content-Type": {"application/json"}, commandhttp.KeyHeader: {rand.Text()}}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK || response.Header.Get(commandhttp.TokenHeader) == "" {
		return fmt.Errorf("POST %s: got %s with %v, want 200 and a token", url, response.Status, response.Header)
	}
	return nil
}
