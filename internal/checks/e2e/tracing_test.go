package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/codes"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// A path lists the names of nested spans, from parent to child.
const (
	placePath = "command order.place > append order"
	shipPath  = "process commands > command order.ship > append order"
	// checkoutPath runs from the checkout saga's first step to its last event.
	checkoutPath = "saga checkout.pay > saga checkout.ship > " + shipPath

	callerTrace  = "0123456789abcdef0123456789abcdef"
	callerParent = "00-" + callerTrace + "-0123456789abcdef-"
)

func newConfiguredApp(t *testing.T, pool *pgxpool.Pool, cfg daybook.Config, register func(*daybook.App)) *daybook.App {
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	register(app)
	return app
}

func newOrderAPI(t *testing.T, app *daybook.App) http.Handler {
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	t.Cleanup(api.Close)
	commandhttp.Command(api, "POST /{id}", commandhttp.Endpoint[apptest.Place]{To: func(r *http.Request, _ apptest.Place) string { return r.PathValue("id") }})
	return api
}

func postOrder(t *testing.T, api http.Handler, id string, header http.Header) {
	t.Helper()
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/"+id, strings.NewReader(`{"Cents": 5}`))
	r.Header = header
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", cardNumber+id)
	if api.ServeHTTP(w, r); w.Code >= 300 {
		t.Fatalf("status %d: %s", w.Code, w.Body)
	}
}

func onPlaced(name string, f func(ctx context.Context, id string) error) projection.Projection {
	return projection.Projection{Name: name, Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
			return f(ctx, e.Stream.ID)
		}),
	}}
}

func placedEvents(t *testing.T, id string, n int) eventstore.Write {
	event, err := apptest.Events.Encode(apptest.Placed{Cents: 5})
	livetest.Check(t, err)
	return eventstore.To(apptest.OrderType.Stream(id), eventstore.NoStream, slices.Repeat([]eventstore.EventData{event}, n)...)
}

func firstHeaders(t *testing.T, app *daybook.App, id string) map[string]string {
	for e, err := range app.Store().ReadStream(t.Context(), apptest.OrderType.Stream(id), eventstore.Range{}) {
		livetest.Check(t, err)
		return e.Metadata.Headers
	}
	t.Fatalf("order %s has no events", id)
	return nil
}

func TestTraceFollowsARequestAcrossApps(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr, pool := newTraces(t), pgtest.New(t)
	channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, channel.Close()) })
	register := func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Project(onPlaced("audit", func(ctx context.Context, _ string) error { tr.recordSpan(ctx, "handler"); return nil }))
		app.Publish("orders", channel)
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "orders"})
		app.Inbox(channel, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, _ inbox.Message) error {
			return outbox.Enqueue(tr.recordSpan(ctx, "handler"), tx, outbox.Message{Topic: "mails", Key: "1", Type: "mail"})
		})
	}
	apptest.Start(t, newConfiguredApp(t, pool, tr.config(daybook.Workers), register))
	api := otelhttp.NewHandler(newOrderAPI(t, newConfiguredApp(t, pool, tr.config(daybook.API), register)), "",
		otelhttp.WithTracerProvider(tr.provider), otelhttp.WithSpanNameFormatter(func(string, *http.Request) string { return "POST" }))
	postOrder(t, api, "812", http.Header{})

	const placed = "POST > " + placePath + " > "
	tr.await("POST > command order.place", "daybook.command.outcome=accepted")
	tr.await("POST > command order.place > load order", "daybook.stream.id=812")
	tr.await(placed+"send orders", "daybook.event.type=order.placed")
	tr.await(placed + "process audit > handler")
	tr.await(placed + "process orders > handler > send mails")
	tr.await(placed+"saga checkout.pay", "daybook.saga.key=812", "daybook.saga.direction=forward")
	tr.await(placed + checkoutPath + " > process order_status")
	end := tr.await(placed+"saga checkout.pay > saga checkout.ship > saga checkout", "daybook.saga.state=completed")
	for _, s := range tr.GetSpans() {
		if s.SpanContext.TraceID() != end.SpanContext.TraceID() {
			t.Errorf("span %q is in another trace", s.Name)
		}
	}
	t.Log(tr)
}

func TestTraceContinuesAnIncomingTraceparent(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr := newTraces(t)
	app := daybooktest.Start(t, tr.config(), apptest.RegisterShop)
	api := newOrderAPI(t, app.App)
	startMetered(t, app.Pool, apptest.RegisterShop, daybook.API) // a newer App without a tracer

	postOrder(t, api, "unsampled", http.Header{"Traceparent": {callerParent + "00"}})
	app.Settle(t)
	if len(tr.GetSpans()) > 0 {
		t.Fatalf("an unsampled request has spans:\n%s", tr)
	}
	postOrder(t, api, "sync", http.Header{"Traceparent": {callerParent + "01"}, "Tracestate": {"a=1", "b=2"}})
	postOrder(t, api, "async", http.Header{"Traceparent": {callerParent + "01"}, "Tracestate": {"a=1,b=2"}, "Prefer": {"respond-async"}})
	for _, from := range []string{"remote > ", "remote > process commands > "} {
		last := tr.await(from + placePath + " > " + checkoutPath).SpanContext
		if last.TraceID().String() != callerTrace || last.TraceState().String() != "a=1,b=2" {
			t.Errorf("%s: trace %s with state %q, want the caller's", from, last.TraceID(), last.TraceState())
		}
	}
	for i, malformed := range []string{callerParent, "\xff\x00", strings.Repeat("0", 100_000), "00-" + callerTrace + "-0000000000000000-01"} {
		postOrder(t, api, strconv.Itoa(i), http.Header{"Traceparent": {malformed}, "Tracestate": {malformed}})
		tr.await(placePath, "daybook.stream.id="+strconv.Itoa(i))
	}
}

func TestTraceFollowsLocalSteps(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr := newTraces(t)
	cfg := tr.config()
	cfg.Sagas.LocalBudget = localBudget
	apptest.PlaceOrder(t, daybooktest.Start(t, cfg, apptest.RegisterShop).App, "1")
	const first = placePath + " > saga checkout.pay > "
	tr.await(first+"command order.pay", "daybook.command.outcome=accepted")
	tr.await(first + "command order.ship > append order > process order_status")
	tr.await(first+"saga checkout", "daybook.saga.state=completed")
}

func TestTraceStartsInWorkersIfTheAPIHasNoTelemetry(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr, pool := newTraces(t), pgtest.New(t)
	api, workers := apptest.New(t, pool, apptest.RegisterShop, daybook.API), newConfiguredApp(t, pool, tr.config(daybook.Workers), apptest.RegisterShop)
	livetest.Check(t, workers.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return workers.Run(tr.recordSpan(ctx, "main")) })
	for id, headers := range map[string]map[string]string{"none": nil, "malformed": {"traceparent": "00-xyz"}} {
		_, err := api.Send(tr.recordSpan(t.Context(), "request"), id, apptest.Place{Cents: 5}, bus.WithMetadata(eventstore.Metadata{Headers: headers}))
		livetest.Check(t, err)
		tr.await(checkoutPath+" > process order_status", "daybook.stream.id="+id)
	}
	if headers := firstHeaders(t, api, "none"); headers != nil || len(tr.paths()["process order_status"]) > 0 {
		t.Errorf("an untraced event has the headers %v or a projection's span:\n%s", headers, tr)
	}
}

func TestTraceContextDoesNotAffectDuplicates(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr := newTraces(t)
	plain := daybooktest.Start(t, daybook.Config{}, apptest.RegisterShop)
	traced := newConfiguredApp(t, plain.Pool, tr.config(daybook.API), apptest.RegisterShop)
	write := placedEvents(t, "appended", 1)
	write.Events[0].ID = uuid.New()
	for i, app := range []*daybook.App{traced, traced, plain.App} {
		ctx := tr.recordSpan(t.Context(), "request")
		reply, sendErr := app.Send(ctx, "sent", apptest.Place{Cents: 5}, bus.WithKey("a"))
		_, enqueueErr := app.Enqueue(ctx, "enqueued", apptest.Place{Cents: 5}, bus.WithKey("b"))
		result, err := app.Store().Append(ctx, write)
		if livetest.Check(t, errors.Join(sendErr, enqueueErr, err)); reply.Repeated != (i > 0) || result.Repeated != (i > 0) {
			t.Errorf("call %d: command repeated %v, append repeated %v", i, reply.Repeated, result.Repeated)
		}
	}
	plain.Settle(t)
	if n := livetest.QueryValue[int](t, plain.Pool, "SELECT count(*) FROM daybook.events"); n != 9 {
		t.Errorf("%d events, want 3 for each of 3 orders", n)
	}
	tr.await("request > command order.place", "daybook.command.outcome=duplicate")
	if len(tr.spansNamed("process commands")) > 0 {
		t.Errorf("the App without telemetry has spans:\n%s", tr)
	}
}

func TestTraceOfEachAppendInAGroupCommit(t *testing.T) {
	t.Parallel()
	tr, pool := newTraces(t), pgtest.New(t)
	app := newConfiguredApp(t, pool, tr.config(daybook.API), func(*daybook.App) {})
	livetest.Eventually(t, "appends share a transaction", func() bool {
		var writers sync.WaitGroup
		for range 32 {
			write := placedEvents(t, uuid.NewString(), 1)
			writers.Go(func() {
				if _, err := app.Store().Append(t.Context(), write); err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		return livetest.QueryValue[bool](t, pool, "SELECT count(DISTINCT xmin::text) < count(*) FROM daybook.events")
	})
	tr.await("append order")
	for _, s := range tr.GetSpans() {
		got := firstHeaders(t, app, attributeOf(s, "daybook.stream.id"))["traceparent"]
		if want := fmt.Sprintf("00-%s-%s-", s.SpanContext.TraceID(), s.SpanContext.SpanID()); !strings.HasPrefix(got, want) {
			t.Errorf("traceparent %q, want %q", got, want)
		}
	}
}

func TestTraceOfFailingCommands(t *testing.T) {
	t.Parallel()
	tr := newTraces(t)
	var orders *aggregate.Repository[apptest.Order, apptest.Event]
	app := newConfiguredApp(t, pgtest.New(t), tr.config(daybook.API), func(app *daybook.App) {
		orders = daybook.Aggregate(app, apptest.OrderType)
		broken := daybook.Aggregate(app, aggregate.Define("broken", func(apptest.Order, apptest.Event) apptest.Order { panic(cardNumber) }, apptest.Events))
		daybook.Command(app, "refused", orders, func(apptest.Pay, apptest.Order) ([]apptest.Event, error) { return nil, errors.New(cardNumber) })
		daybook.Command(app, "panics", broken, apptest.Ship.Decide)
		daybook.Command(app, "conflicts", orders, func(c apptest.Place, o apptest.Order) (_ []apptest.Event, err error) {
			if o.Status == "" {
				_, err = app.Store().Append(t.Context(), placedEvents(t, "1", 1))
			}
			return []apptest.Event{apptest.Placed(c)}, err
		})
	})
	write := placedEvents(t, "1", 1)
	write.Stream.Category = "broken"
	_, err := app.Store().Append(t.Context(), write)
	livetest.Check(t, err)
	for _, command := range []any{apptest.Pay{}, apptest.Ship{}} {
		if _, err := app.Send(t.Context(), "1", command); err == nil {
			t.Errorf("%T succeeded", command)
		}
	}
	apptest.PlaceOrder(t, app, "1")
	refused := tr.await("command refused", "daybook.command.outcome=rejected")
	panicked := tr.await("command panics", "daybook.command.outcome=failed", "error.type=panic")
	if refused.Status.Code != codes.Unset || panicked.Status.Code != codes.Error {
		t.Errorf("status of a refusal %v, of a panic %v", refused.Status, panicked.Status)
	}
	tr.await("command panics > load broken", "error.type=panic")
	tr.await("command conflicts", "daybook.command.attempts=2", "error.type=")
	tr.await("command conflicts > append order", "error.type=conflict")

	_, err = orders.Handle(tr.recordSpan(t.Context(), "locked"), "2", apptest.Pay{}.Decide, aggregate.Exclusive())
	livetest.Check(t, err)
	tr.await("locked > append order", "daybook.event.types=[order.paid]")
}

func TestTraceOfFailingWorkers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr, broker := newTraces(t), apptest.NewRecorder()
	broker.Down.Store(true)
	var reactions atomic.Int32
	app := daybooktest.Start(t, tr.config(), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Publish("orders", broker)
		app.Project(onPlaced("flaky", func(ctx context.Context, id string) error {
			switch attempt := projection.Attempt(ctx); {
			case id == "good" || attempt > 3:
				return nil
			case attempt == 1:
				panic(cardNumber)
			case attempt == 2:
				return (*fs.PathError)(nil)
			}
			return errors.New(cardNumber)
		}))
		app.Sagas(saga.NewReactor("ship", apptest.Events, saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) {
			if reactions.Add(1) == 1 {
				panic(cardNumber)
			}
			return e.Stream.ID, apptest.Ship{}
		})))
	})
	_, err := app.Store().Append(t.Context(), placedEvents(t, "good", 1), placedEvents(t, "bad", 1))
	livetest.Check(t, err)
	tr.await("append order > send orders", "error.type=_OTHER")
	tr.await("append order > process flaky", "daybook.stream.id=bad", "error.type=panic")
	tr.await("append order > process flaky", "daybook.stream.id=good", "error.type=", "daybook.batch.rolled_back=true")
	tr.await("append order > process flaky", "daybook.stream.id=good", "error.type=", "daybook.batch.rolled_back=")
	tr.await("append order > process flaky", "daybook.stream.id=bad", "error.type=", "daybook.delivery.attempt=4")
	tr.await("append order > process ship", "error.type=panic")
	tr.await("append order > process ship > " + shipPath)
	broker.Down.Store(false)
	app.Settle(t)
}

func TestTraceOfTimersAndJobs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr := newTraces(t)
	var minutes atomic.Int64
	cfg := tr.config()
	cfg.Clock = func() time.Time { return time.Date(2020, 1, 1, 0, int(minutes.Load()), 0, 0, time.UTC) }
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		apptest.RegisterOrders(app)
		ship := saga.When(func(e saga.Event[apptest.Placed]) (string, apptest.Ship) { return e.Stream.ID, apptest.Ship{} })
		app.Sagas(saga.After("soon", time.Minute, apptest.Events, ship, saga.Unless()), saga.After("late", 2*time.Hour, apptest.Events, ship, saga.Unless()))
		app.Schedule(schedule.Job{Name: "nightly", Cron: "0 2 * * *", Missed: schedule.Once, Run: func(ctx context.Context, _ schedule.Firing) error {
			_, err := app.Enqueue(ctx, "2", apptest.Ship{})
			return err
		}})
	})
	apptest.PlaceOrder(t, app.App, "1")
	app.Settle(t)
	livetest.Until(t, app.Pool, "the job is registered", "SELECT count(*) = 1 FROM daybook.schedules")
	minutes.Store(2)
	tr.await(placePath + " > saga soon > timer soon > " + shipPath)
	minutes.Store(121)
	tr.await("job nightly > " + shipPath)
	tr.await("timer late > " + shipPath)
	set, fired := tr.await(placePath+" > saga late"), tr.await("timer late")
	if len(fired.Links) != 1 || fired.Links[0].SpanContext.TraceID() != set.SpanContext.TraceID() {
		t.Errorf("the late timer has the links %v, want the trace that set it", fired.Links)
	}
}

func TestTraceOmitsHistoryRebuildsAndMostOfALargeAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	tr := newTraces(t)
	app := daybooktest.Start(t, tr.config(), func(app *daybook.App) { app.Project(apptest.OrderStatus) })
	past := tr.config(daybook.API)
	past.Clock = func() time.Time { return time.Now().AddDate(0, -3, 0) }
	_, oldErr := newConfiguredApp(t, app.Pool, past, func(*daybook.App) {}).Store().Append(t.Context(), placedEvents(t, "old", 1))
	_, smallErr := app.Store().Append(t.Context(), placedEvents(t, "small", 1))
	_, err := app.Store().Append(t.Context(), placedEvents(t, "large", 500))
	livetest.Check(t, errors.Join(oldErr, smallErr, err))
	app.Settle(t)
	livetest.Check(t, admin.New(app.Pool, "").Rebuild(t.Context(), apptest.OrderStatus.Name))
	app.Settle(t)
	app.Close()
	spans := map[string]int{}
	for _, s := range tr.spansNamed("process order_status") {
		spans[attributeOf(s, "daybook.stream.id")]++
	}
	if spans["old"] != 0 || spans["small"] != 1 || spans["large"] != 32 {
		t.Errorf("spans by stream: %v, want 1 for small and 32 for large", spans)
	}
}

type countingObserver struct {
	eventstore.NopObserver
	calls atomic.Int32
}

func (o *countingObserver) ObserveAppend(eventstore.AppendObservation) { o.calls.Add(1) }
func (o *countingObserver) ObserveLoad(eventstore.LoadObservation)     { o.calls.Add(1) }

func TestTracingWorksWithCustomObservers(t *testing.T) {
	t.Parallel()
	tr := newTraces(t)
	var appends, loads countingObserver
	cfg := tr.config()
	cfg.Observer = &appends
	app := daybooktest.Start(t, cfg, func(app *daybook.App) {
		daybook.Command(app, "order.place", daybook.Aggregate(app, apptest.OrderType, aggregate.WithObserver(&loads)), apptest.Place.Decide)
		app.Project(apptest.OrderStatus)
	})
	token := apptest.PlaceOrder(t, app.App, "1").Token
	_, err := apptest.OrderStatus.Get(tr.recordSpan(t.Context(), "GET"), app.Pool, "1", projection.AtLeast(token))
	livetest.Check(t, err)
	tr.await("GET > wait order_status")
	tr.await("command order.place > load order")
	if appends.calls.Load() != 1 || loads.calls.Load() != 1 {
		t.Errorf("observed %d appends and %d loads, want one each", appends.calls.Load(), loads.calls.Load())
	}
}
