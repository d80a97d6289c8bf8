package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type notifyProvider struct{ Sender string }

// registerProvider registers a reactor and a saga that each send notifyProvider for a placed order.
func registerProvider(app *daybook.App, call func(ctx context.Context) error) {
	apptest.RegisterOrders(app)
	daybook.Handle(app, "provider.notify", func(ctx context.Context, _ string, _ notifyProvider) (bus.Reply, error) {
		return bus.Reply{}, call(ctx)
	}, bus.WithoutKey(), bus.CallsOut())
	app.Sagas(
		saga.NewReactor("mail", apptest.Events, saga.When(func(saga.Event[apptest.Placed]) (string, notifyProvider) { return "reactor", notifyProvider{} })),
		saga.Define(saga.Process[notifyProvider]{
			Name: "notify", Version: 1, Events: apptest.Events,
			Start: saga.StartOn(func(saga.Event[apptest.Placed]) notifyProvider { return notifyProvider{"saga"} }),
			Steps: []saga.Step[notifyProvider]{
				{Name: "notify", Do: saga.Send(func(s notifyProvider) (string, notifyProvider) { return s.Sender, s }), Pivot: true},
			},
		}))
}

const retryingSQL = "SELECT count(*) = 3 FROM daybook.operations WHERE finished_at IS NULL AND failures >= %d"

const notifiedSQL = `
SELECT (SELECT count(*) = 3 FROM daybook.operations WHERE type = 'provider.notify' AND state = 'done')
   AND (SELECT state = 'completed' FROM daybook.sagas WHERE saga = 'notify')`

func TestCommandsOutlastATenMinuteOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var elapsed atomic.Int64
	start, pool := time.Now(), pgtest.New(t)
	app := daybook.New(pool, daybook.Config{
		Logger: slog.New(slog.DiscardHandler), Clock: func() time.Time { return start.Add(time.Duration(elapsed.Load())) },
	})
	t.Cleanup(app.Close)
	registerProvider(app, func(context.Context) error {
		if time.Duration(elapsed.Load()) <= 10*time.Minute {
			return errors.New("the provider is down")
		}
		return nil
	})
	apptest.Start(t, app)
	apptest.PlaceOrder(t, app, "1")
	_, err := app.Enqueue(t.Context(), "queued", notifyProvider{})
	livetest.Check(t, err)
	for n := range 20 {
		livetest.Until(t, pool, "all three commands wait", fmt.Sprintf(retryingSQL, n+2))
		elapsed.Add(int64(30 * time.Second))
	}

	apptest.WantPending(t, app, "the provider is down")
	api := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) { registerProvider(app, nil) }, daybook.API))
	apptest.WantPending(t, api, "the provider is down")
	if h := app.Health(t.Context()); !h.Ready || h.State != "degraded" || !strings.Contains(h.Reason, "retried: 3;") {
		t.Errorf("got health %+v, want a ready App that reports 3 retries", h)
	}
	status, err := overview.Read(t.Context(), pool, "")
	livetest.Check(t, err)
	if _, headline := status.Headline(); !strings.Contains(headline, "retrying 3 commands of type provider.notify") {
		t.Errorf("got status %q, want 3 commands that are being retried", headline)
	}
	why, err := admin.Explain(t.Context(), pool, "notify", "1")
	livetest.Check(t, err)
	if !strings.Contains(why.Sentence, "(the provider is down); attempt ") {
		t.Errorf("got explanation %q, want the error and the next attempt", why.Sentence)
	}

	elapsed.Add(int64(30 * time.Second))
	livetest.Until(t, pool, "all three commands are done", notifiedSQL)
	livetest.Check(t, apptest.WaitIdle(t, app))
}

func TestCommandsOutlastAnHTTPProviderThatGoesAway(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var served atomic.Int64
	handler := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served.Add(1) })
	provider := httptest.NewServer(handler)
	pool := pgtest.New(t)
	app := apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		registerProvider(app, func(ctx context.Context) error {
			request, err := http.NewRequestWithContext(ctx, http.MethodPost, provider.URL, nil)
			if err != nil {
				return err
			}
			request.Close = true
			response, err := provider.Client().Do(request)
			if err != nil {
				return err
			}
			return response.Body.Close()
		})
	}))
	provider.Close()
	apptest.PlaceOrder(t, app, "1")
	_, err := app.Enqueue(t.Context(), "queued", notifyProvider{})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the quick attempts are used up", fmt.Sprintf(retryingSQL, 5))

	listener, err := net.Listen("tcp", provider.Listener.Addr().String())
	livetest.Check(t, err)
	restarted := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	restarted.Start()
	defer restarted.Close()
	livetest.Until(t, pool, "all three commands are done", notifiedSQL)
	if served.Load() != 3 {
		t.Errorf("the provider served %d requests, want 3", served.Load())
	}
}

func TestErrorMarksOfDecisionsAndHandlers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		decided struct{ Mark string }
		handled struct{ Mark string }
	)
	unreachable := &net.OpError{Op: "dial", Err: errors.New("no route")}
	marks := map[string]error{
		"refuse": bus.Refuse("declined", errors.New("no funds")), "refuse-net": bus.Refuse("declined", unreachable),
		"permanent": bus.Permanent(errors.New("no funds")), "permanent-net": bus.Permanent(unreachable),
		"later": bus.RetryAfter(7*time.Second, errors.New("busy")),
	}
	app := daybooktest.Start(t, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(app *daybook.App) {
		daybook.Command(app, "decided", daybook.Aggregate(app, apptest.OrderType), func(c decided, _ apptest.Order) ([]apptest.Event, error) { return nil, marks[c.Mark] })
		daybook.Handle(app, "handled", func(_ context.Context, _ string, c handled) (bus.Reply, error) { return bus.Reply{}, marks[c.Mark] })
	})
	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /decided/{id}", commandhttp.Endpoint[decided]{To: pathID[decided], Key: commandhttp.KeyOptional})
	commandhttp.Command(client.API, "POST /handled/{id}", commandhttp.Endpoint[handled]{To: pathID[handled], Key: commandhttp.KeyOptional})
	for _, c := range []struct {
		route, mark string
		state       bus.OperationState
		code        string
		status      int
		retryAfter  string
	}{
		{"decided", "refuse", bus.OperationRefused, "declined", 422, ""},
		{"decided", "refuse-net", bus.OperationRefused, "declined", 422, ""},
		{"decided", "permanent", bus.OperationRefused, "", 422, ""},
		{"decided", "later", bus.OperationFailed, "", 503, "7"},
		{"handled", "refuse-net", bus.OperationRefused, "declined", 422, ""},
		{"handled", "permanent-net", bus.OperationFailed, "", 500, ""},
		{"handled", "later", bus.OperationFailed, "", 503, "7"},
	} {
		command := map[string]any{"decided": decided{c.mark}, "handled": handled{c.mark}}[c.route]
		for range 2 { // a repeat gets the same answer
			reply, err := app.Send(t.Context(), "1", command, bus.WithKey(c.route+c.mark))
			if got := bus.StateOf(reply, err); got != c.state || reply.Code != c.code {
				t.Errorf("%s %s: got %s with code %q (%v), want %s with %q", c.route, c.mark, got, reply.Code, err, c.state, c.code)
			}
		}
		if got := client.want(c.status, "", "POST /"+c.route+"/1", `{"Mark":"`+c.mark+`"}`).Get("Retry-After"); got != c.retryAfter {
			t.Errorf("%s %s: got Retry-After %q, want %q", c.route, c.mark, got, c.retryAfter)
		}
	}
}
