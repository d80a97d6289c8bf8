package telemetry

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	sdk "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

func TestMetricsAndSpansNameTheShard(t *testing.T) {
	cfg, err := pgxpool.ParseConfig("host=127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	cfg.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no database") }
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	type ping struct{}
	reader, spans := sdk.NewManualReader(), tracetest.NewSpanRecorder()
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"s1": pool, "s2": pool}, daybook.Config{Telemetry: New(Config{
		MeterProvider: sdk.NewMeterProvider(sdk.WithReader(reader)), TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans)),
	})}, func(app *daybook.App) {
		daybook.Handle(app, "ping", func(context.Context, string, ping) (bus.Reply, error) { return bus.Reply{}, nil })
	})
	defer shards.Close()
	for _, app := range shards.Apps() {
		_, _ = app.Bus().Send(t.Context(), ping{}) // a failed command is measured too
	}

	var metrics metricdata.ResourceMetrics
	if err := reader.Collect(t.Context(), &metrics); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, point := range metrics.ScopeMetrics[0].Metrics[0].Data.(metricdata.Histogram[float64]).DataPoints {
		store, _ := point.Attributes.Value("daybook.schema")
		got = append(got, store.AsString())
	}
	for _, span := range spans.Ended() {
		for _, a := range span.Attributes() {
			if a.Key == "daybook.shard" {
				got = append(got, a.Value.AsString())
			}
		}
	}
	slices.Sort(got)
	if want := []string{"s1", "s1/daybook", "s2", "s2/daybook"}; !slices.Equal(got, want) {
		t.Errorf("got the labels %q, want %q", got, want)
	}
}
