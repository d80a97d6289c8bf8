package e2e_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/projection"
)

// endAs is a command whose handler ends as How says.
type endAs struct{ How string }

type hangUpKey struct{}

func handleEndAs(ctx context.Context, _ string, c endAs) (bus.Reply, error) {
	switch c.How {
	case "declined":
		return bus.Reply{}, bus.Refuse("declined", errors.New("the card is declined"))
	case "problem":
		return bus.Reply{}, errors.New("the card is declined")
	case "hang up":
		ctx.Value(hangUpKey{}).(context.CancelFunc)()
		return bus.Reply{}, ctx.Err()
	case "slow":
		return bus.Reply{}, context.DeadlineExceeded
	case "permanent":
		return bus.Reply{}, bus.Permanent(errors.New("the API key of ada has expired"))
	case "panic":
		panic("no tax rate")
	}
	return bus.Reply{}, nil
}

// expectResults waits until the report has as many endings as want, and compares them.
func expectResults(t *testing.T, pool *pgxpool.Pool, want map[report.Work]report.Counts) (results map[report.Work]overview.Result) {
	t.Helper()
	livetest.Eventually(t, "the report has all results", func() bool {
		reading, err := overview.Read(t.Context(), pool, pgsql.DefaultSchema)
		livetest.Check(t, err)
		results = map[report.Work]overview.Result{}
		for _, r := range reading.Results {
			results[r.Work] = r
		}
		for work, counts := range want {
			if results[work].Total() < counts.Total() {
				return false
			}
		}
		return true
	})
	for work, counts := range want {
		if got := results[work].Counts; got != counts {
			t.Errorf("%+v: got %+v, want %+v", work, got, counts)
		}
	}
	return results
}

func TestEndingsOfWorkAreCounted(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, owner := t.Context(), pgtest.New(t)
	cfg := owner.Config()
	cfg.MaxConns = 1
	pool := livetest.Connect(t, cfg)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		daybook.Handle(app, "end.as", handleEndAs, bus.WithoutKey())
	}))

	token := apptest.PlaceOrder(t, app, "1").Token
	_, _ = app.Send(ctx, "2", apptest.Place{Cents: -1})
	_, _ = app.Send(ctx, "1", apptest.Order{})
	for _, how := range []string{"done", "declined", "hang up", "slow", "panic"} {
		request, hangUp := context.WithCancel(ctx)
		_, _ = app.Send(context.WithValue(request, hangUpKey{}, hangUp), "1", endAs{how})
		hangUp()
	}
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	var explained int
	commandhttp.Command(api, "POST /end", commandhttp.Endpoint[endAs]{Explain: func(err error, _ endAs) *commandhttp.Problem {
		explained++
		return &commandhttp.Problem{Detail: err.Error()}
	}})
	recorder := httptest.NewRecorder()
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/end", strings.NewReader(`{"How": "problem"}`))
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set(commandhttp.KeyHeader, "request-1")
	api.ServeHTTP(recorder, request)
	if recorder.Code != http.StatusUnprocessableEntity || explained != 1 {
		t.Fatalf("got status %d and %s after %d calls of Explain, want 422 after one", recorder.Code, recorder.Body, explained)
	}
	for _, how := range []string{"done", "declined", "permanent"} {
		_, err := app.Enqueue(ctx, "1", endAs{how})
		livetest.Check(t, err)
	}

	_, err = apptest.OrderStatus.Get(ctx, pool, "1", projection.AtLeast(token))
	livetest.Check(t, err)
	_, _ = apptest.OrderStatus.Get(ctx, owner, "missing") // another pool of the same store
	_, _ = apptest.OrderStatus.Find(ctx, pool, projection.Query{OrderBy: []string{"missing"}})
	leaked, err := pool.Acquire(ctx)
	livetest.Check(t, err)
	defer leaked.Release()
	brief, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _ = apptest.OrderStatus.Get(brief, pool, "1", projection.AtLeast(token))

	command, read := report.Work{Kind: report.CommandWork, Name: "end.as"}, report.Work{Kind: report.ReadWork, Name: "order_status"}
	results := expectResults(t, owner, map[report.Work]report.Counts{
		{Kind: report.CommandWork, Name: "order.place"}:   {Succeeded: 1, Refused: 1},
		{Kind: report.CommandWork, Name: "apptest.Order"}: {Failed: 1},
		{Kind: report.StoreWork, Name: "enqueue"}:         {Succeeded: 3},
		command: {Succeeded: 2, Refused: 3, Failed: 2, TimedOut: 1},
		read:    {Succeeded: 2, Refused: 1, TimedOut: 1},
	})
	if _, err := overview.Read(ctx, pool, pgsql.DefaultSchema); err != nil {
		t.Errorf("the status cannot be read through the leaked pool: %v", err)
	}
	if f := results[read].LastError; f.Cause != report.PoolExhausted || f.Object != "1" {
		t.Errorf("got the fault %+v of the read, want the pool of one connection", f)
	}
	if f := results[command].LastError; !strings.Contains(f.Error, "ada") {
		t.Errorf("got the fault %+v of the command, want its error", f)
	}

	livetest.Exec(t, owner, "UPDATE daybook.processes SET workers = daybook.without_errors(workers, 'infinity'), erased_at = clock_timestamp()")
	if n := livetest.QueryValue[int](t, owner, "SELECT count(*) FROM daybook.processes WHERE workers::text LIKE '%of ada%'"); n > 0 {
		t.Error("what an erasure does to the reports has left the error of a result")
	}
}
