package e2e_test

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/baggage"
	sdk "go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/telemetry"
)

// shard is an App with its own database, meter provider and tracer provider. The only baggage key that it stores is its
// name.
type shard struct {
	meteredApp
	name   string
	pool   *pgxpool.Pool
	traces *traces
	gate   *admission.Gate // admits one command at a time
}

func startShard(t *testing.T, name string, pool *pgxpool.Pool) shard {
	s := shard{name: name, pool: pool, traces: newTraces(t)}
	var err error
	s.gate, err = admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, MaxWaitNormal: time.Millisecond})
	livetest.Check(t, err)
	reader := sdk.NewManualReader()
	app := daybook.New(s.pool, daybook.Config{
		MaxConns: 6, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)), Middleware: []bus.Middleware{bus.Admit(s.gate)},
		Telemetry: telemetry.New(telemetry.Config{
			MeterProvider: sdk.NewMeterProvider(sdk.WithReader(reader)), TracerProvider: s.traces.provider, Baggage: name,
		}),
	})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Project(apptest.OrderStatus)
	s.meteredApp = meteredApp{apptest.Start(t, app), t, reader}
	return s
}

// wantCount checks the sum of the series whose names begin with prefix.
func (s shard) wantCount(t *testing.T, prefix string, want float64) {
	t.Helper()
	got := 0.0
	for name, value := range s.collect() {
		if strings.HasPrefix(name, prefix) {
			got += value
		}
	}
	if got != want {
		t.Errorf("%s of App %s: got %v, want %v", prefix, s.name, got, want)
	}
}

func TestEachAppGetsOnlyItsOwnTelemetry(t *testing.T) {
	t.Parallel()
	plainPool := pgtest.New(t)
	plain := apptest.Start(t, apptest.New(t, plainPool, apptest.RegisterShop))
	shards := []shard{startShard(t, "east", pgtest.New(t)), startShard(t, "west", pgtest.New(t))}
	const bothKeys = "east=1,west=1"

	t.Run("token waits", func(t *testing.T) {
		ctx := shards[0].traces.recordSpan(t.Context(), "GET")
		read := func(app *daybook.App, db projection.Querier, id string) {
			_, err := apptest.OrderStatus.Get(ctx, db, id, projection.AtLeast(apptest.PlaceOrder(t, app, id).Token))
			livetest.Check(t, err)
		}
		read(plain, plainPool, "1")
		for _, s := range shards {
			read(s.App, s.pool, "1")
			read(s.App, livetest.Connect(t, s.pool.Config()), "2")
		}
		for _, s := range shards {
			s.wantCount(t, "projection.wait.duration", 2)
			if got := len(s.traces.spansNamed("daybook.wait order_status")); got != 2 {
				t.Errorf("wait spans of App %s: got %d, want 2", s.name, got)
			}
		}
	})

	t.Run("gates", func(t *testing.T) {
		for _, s := range shards {
			pass, err := s.gate.Admit(t.Context(), admission.Request{})
			livetest.Check(t, err)
			defer pass.Done(nil)
			_, err = s.Send(t.Context(), "3", apptest.Place{Cents: 500})
			apptest.WantError(t, err, string(admission.WaitedTooLong))

			api, err := commandhttp.New(commandhttp.Config{Bus: s.Bus(), Gate: s.gate, Caller: commandhttp.Anonymous})
			livetest.Check(t, err)
			defer api.Close()
			commandhttp.Command(api, "POST /{id}", commandhttp.Endpoint[apptest.Place]{To: pathID[apptest.Place], Key: commandhttp.KeyOptional})
			apiClient{api, t}.want(http.StatusServiceUnavailable, "", "POST /3", `{"Cents": 5}`)

			_, err = s.gate.Admit(t.Context(), admission.Request{}) // a direct call belongs to no App, so it is not counted
			apptest.WantError(t, err, string(admission.WaitedTooLong))
		}
		for _, s := range shards {
			s.wantCount(t, "command.shed.commands", 2)
		}
	})

	t.Run("HTTP baggage", func(t *testing.T) {
		for _, s := range shards {
			var got string
			client := newAPIClient(t, s.App)
			commandhttp.Command(client.API, "POST /{id}", commandhttp.Endpoint[apptest.Place]{
				Key: commandhttp.KeyOptional,
				To: func(r *http.Request, _ apptest.Place) string {
					got = baggage.FromContext(r.Context()).String()
					return r.PathValue("id")
				},
			})
			client.want(http.StatusNoContent, "", "POST /4", `{"Cents": 5}`, "Baggage", bothKeys)
			if want := s.name + "=1"; got != want {
				t.Errorf("baggage of a request to App %s: got %q, want %q", s.name, got, want)
			}
		}
	})

	t.Run("enqueued messages", func(t *testing.T) {
		for _, s := range shards {
			s.wantEnqueuedBaggage(t, bothKeys, s.name+"=1")
		}
	})
}

func TestEnqueueKeepsTraceContextWhenAppsShareAStore(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	startShard(t, "tenant", pool)
	startShard(t, "tenant", pool).wantEnqueuedBaggage(t, "tenant=1,other=1", "tenant=1")
}

// wantEnqueuedBaggage enqueues a message outside any worker, and checks the baggage that is stored with it.
func (s shard) wantEnqueuedBaggage(t *testing.T, sent, want string) {
	t.Helper()
	members, err := baggage.Parse(sent)
	livetest.Check(t, err)
	ctx := baggage.ContextWithBaggage(context.Background(), members)
	livetest.Check(t, pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "mail", Key: "1", Type: "mail.sent", ContentType: "text/plain", Data: []byte("x")})
	}))
	var stored []byte
	livetest.Check(t, s.pool.QueryRow(ctx, "SELECT headers FROM daybook.outbox WHERE topic = 'mail'").Scan(&stored))
	var headers map[string]string
	livetest.Check(t, eventstore.Msgpack.Unmarshal(stored, &headers))
	if got := headers["baggage"]; got != want {
		t.Errorf("baggage of a message in the outbox of App %s: got %q, want %q", s.name, got, want)
	}
}
