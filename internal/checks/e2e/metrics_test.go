package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	projectionadmin "github.com/daybook-go/daybook/projection/admin"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/telemetry"
)

// series holds collected metrics. A key is the metric's name followed by its label values, ordered by label name. The
// value of a histogram is its count.
type series map[string]float64

type meteredApp struct {
	*daybook.App
	t      *testing.T
	reader *sdk.ManualReader
}

func startMetered(t *testing.T, pool *pgxpool.Pool, register func(*daybook.App), roles ...daybook.Role) meteredApp {
	reader := sdk.NewManualReader()
	app := daybook.New(pool, daybook.Config{
		Roles: roles, MaxConns: 6, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Telemetry: telemetry.New(telemetry.Config{MeterProvider: sdk.NewMeterProvider(sdk.WithReader(reader))}),
		Commands:  commands.Config{Attempts: 5}, // a failing command is given up quickly
	})
	t.Cleanup(app.Close)
	register(app)
	return meteredApp{apptest.Start(t, app), t, reader}
}

func (a meteredApp) collect() series {
	var data metricdata.ResourceMetrics
	livetest.Check(a.t, a.reader.Collect(a.t.Context(), &data))
	all := series{}
	add := func(name string, labels attribute.Set, value float64) {
		for _, label := range labels.ToSlice() {
			if label.Key != "daybook.schema" {
				name += fmt.Sprint(" ", label.Value.AsInterface())
			}
		}
		all[strings.TrimPrefix(name, "daybook.")] = value
	}
	for _, scope := range data.ScopeMetrics {
		for _, m := range scope.Metrics {
			switch data := m.Data.(type) {
			case metricdata.Gauge[float64]:
				for _, p := range data.DataPoints {
					add(m.Name, p.Attributes, p.Value)
				}
			case metricdata.Sum[int64]:
				for _, p := range data.DataPoints {
					add(m.Name, p.Attributes, float64(p.Value))
				}
			case metricdata.Histogram[float64]:
				for _, p := range data.DataPoints {
					add(m.Name, p.Attributes, float64(p.Count))
				}
			}
		}
	}
	return all
}

// await collects metrics until they include want, and returns that collection.
func (a meteredApp) await(want series) (got series) {
	a.t.Helper()
	livetest.Eventually(a.t, fmt.Sprint("the metrics include ", want), func() bool {
		got = a.collect()
		for name, value := range want {
			if v, ok := got[name]; !ok || v != value {
				return false
			}
		}
		return true
	}, func() string { return fmt.Sprint(got) })
	return got
}

func TestMetricsCountCommands(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type contended struct{}
	app := startMetered(t, pgtest.New(t), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		daybook.Handle(app, "contended", func(context.Context, string, contended) (bus.Reply, error) {
			return bus.Reply{Attempts: 3}, eventstore.ErrUnknownType
		})
	}, daybook.API)
	app.await(series{"eventstore.appended.events": 0, "command.retries order.place": 0, "outbox.published.messages": 0})
	for range 2 {
		_, err := app.Send(t.Context(), "812", apptest.Place{Cents: 500}, bus.WithKey("once"))
		livetest.Check(t, err)
	}
	for _, command := range []any{apptest.Place{Cents: -1}, contended{}} {
		_, err := app.Send(t.Context(), "812", command)
		apptest.WantError(t, err, "")
	}
	if _, err := inner.Of(app.Bus()).End(t.Context(), bus.Command{Type: "unknown-812", Key: "k", Data: []byte{0x80}}); !errors.Is(err, bus.ErrExpired) {
		t.Fatalf("End returned %v, want ErrExpired", err)
	}
	for name := range app.await(series{
		"command.duration accepted order.place":          1,
		"command.duration duplicate order.place":         1,
		"command.duration rejected order.place invalid":  1,
		"command.duration failed contended unknown_type": 1,
		"command.duration failed _OTHER expired":         1,
		"command.retries contended":                      2,
		"eventstore.appended.events":                     1,
	}) {
		if strings.Contains(name, "812") {
			t.Errorf("series %q has an unbounded label", name)
		}
	}
}

// An admission gate that is called directly records metrics only if exactly one App is open, so this test is not
// parallel.
func TestMetricsCountShedRequestsAndWaits(t *testing.T) {
	pool := pgtest.New(t)
	app := startMetered(t, pool, apptest.RegisterShop, daybook.API)
	app.await(series{"command.shed.commands waited_too_long": 0, "projection.processed.events order_status": 0})
	gate, err := admission.New(admission.Config{MinConcurrency: 1, MaxConcurrency: 1, MaxWaitNormal: time.Millisecond})
	livetest.Check(t, err)
	pass, err := gate.Admit(t.Context(), admission.Request{})
	livetest.Check(t, err)
	defer pass.Done(nil)
	_, err = gate.Admit(t.Context(), admission.Request{})
	apptest.WantError(t, err, string(admission.WaitedTooLong))
	_, err = apptest.OrderStatus.Get(t.Context(), pool, "1", projection.AtLeast(apptest.PlaceOrder(t, app.App, "1").Token), projection.Within(20*time.Millisecond))
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("Get returned %v, want a timeout", err)
	}
	app.await(series{"command.shed.commands waited_too_long": 1, "projection.wait.duration order_status timeout": 1})
}

func TestMetricsOfAnAPIProcessShowDeadWorkers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	register := func(app *daybook.App) {
		apptest.RegisterShop(app)
		app.Publish("orders", apptest.NewRecorder())
	}
	states := func(state string, value float64) series {
		return series{
			"projection.state order_status active " + state + " 1":      value,
			"consumer.state saga saga-checkout " + state + " 1":         value,
			"consumer.state saga saga-checkout-replies " + state + " 1": value,
			"consumer.state relay outbox-relay " + state + " 2":         value,
			"consumer.state dispatcher commands " + state + " 1":        value,
		}
	}
	api, worker := startMetered(t, pool, register, daybook.API), startMetered(t, pool, register, daybook.Workers)
	apptest.PlaceOrder(t, api.App, "1")
	livetest.Check(t, apptest.WaitIdle(t, api.App))
	worker.await(series{"projection.lag order_status": 0, "projection.processed.events order_status": 3, "outbox.published.messages": 3})
	api.await(states("running", 1))

	worker.Close()
	if _, ok := worker.collect()["collector.up"]; ok {
		t.Error("a stopped App still reports gauges")
	}
	for name, value := range api.await(states("no_worker", 1)) {
		if strings.Contains(name, ".lag") && value == 0 {
			t.Errorf("%s is 0 without a worker", name)
		}
	}

	livetest.Check(t, projectionadmin.New(pool, "").Pause(t.Context(), "order_status", 1))
	livetest.Check(t, sagaadmin.Operator{DB: pool, Actor: "operator", Reason: "removed"}.Retire(t.Context(), "checkout"))
	livetest.Exec(t, pool, `UPDATE daybook.consumers SET state = 'paused' WHERE kind IN ('relay', 'dispatcher')`)
	for name, value := range api.await(states("no_worker", 0)) {
		if (strings.Contains(name, "no_worker") || strings.Contains(name, "stopped")) && value != 0 {
			t.Errorf("%s would trigger an alert for a paused or retired consumer", name)
		}
	}
}

func TestMetricsDropGaugesWhileTheyCannotBeRead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := startMetered(t, pool, apptest.RegisterShop, daybook.API)
	healthy := series{"collector.up": 1, "outbox.pending": 0, "deadletter.count order_status": 0}
	app.await(healthy)
	livetest.Exec(t, pool, `ALTER TABLE daybook.segments RENAME TO hidden`)
	got := app.await(series{"collector.up": 0, "eventstore.appended.events": 0})
	for _, name := range []string{"outbox.pending", "deadletter.count order_status", "projection.lag order_status"} {
		if value, ok := got[name]; ok {
			t.Errorf("%s is %v, want it absent", name, value)
		}
	}
	livetest.Exec(t, pool, `ALTER TABLE daybook.hidden RENAME TO segments`)
	app.await(healthy)
}
