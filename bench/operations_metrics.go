package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	otelprometheus "go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/telemetry"
)

type writeNote struct{}

// metricsFigure compares App.Send with and without telemetry. Metrics use the SDK and the Prometheus exporter; no tracer
// provider is installed. The sides take short turns, because the machine's drift would exceed their difference. Each
// round includes one scrape, with its gauge queries: one per four seconds of load.
func metricsFigure(ctx context.Context, e *env) (figure, error) {
	const callers, turns = 32, 16
	registry := prometheus.NewRegistry()
	exporter, err := otelprometheus.New(otelprometheus.WithRegisterer(registry))
	if err != nil {
		return figure{}, err
	}
	endpoint := promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	metrics := telemetry.New(telemetry.Config{MeterProvider: metric.NewMeterProvider(metric.WithReader(exporter))})

	const off, on = 0, 1
	var apps [2]*daybook.App
	for i, signals := range []daybook.Telemetry{off: nil, on: metrics} {
		app := daybook.New(e.pool, daybook.Config{Schema: fmt.Sprint("metrics_", i), Telemetry: signals, Logger: slog.New(slog.DiscardHandler)})
		daybook.Command(app, "notebook.write", daybook.Aggregate(app, notebook), func(_ writeNote, n int) ([]noted, error) { return note(n) })
		if err := app.Migrate(ctx); err != nil {
			return figure{}, err
		}
		defer meanwhile(ctx, func(ctx context.Context) error { return app.Run(ctx) })()
		apps[i] = app
	}

	var ratios []float64
	for round := range rounds + 1 {
		var rates [2]float64
		for turn := range 2 * turns {
			i, stream := (turn+1)/2%2, freshStreams() // off, on, on, off, off, …
			rate, err := callsPerSecond(ctx, callers, slot/8, func(ctx context.Context, caller, n int) error {
				_, err := apps[i].Send(ctx, stream(caller, n), writeNote{})
				if err == nil && turn == turns+1 && caller == 0 && n == 0 {
					err = get(ctx, endpoint, "metrics", "daybook_command_duration_seconds_count")
				}
				return err
			})
			if err != nil {
				return figure{}, err
			}
			rates[i] += rate / turns
		}
		if round > 0 { // the first warms connections and plans
			fmt.Printf("  commands/s: metrics off %.0f, on %.0f\n", rates[off], rates[on])
			ratios = append(ratios, rates[on]/rates[off])
		}
	}
	return newFigure("operations", "commands with metrics, 32 callers", "×", "the same App without telemetry", 0.95, true, ratios), nil
}

// get requests a path without a network, and fails unless the answer is a success that contains want.
func get(ctx context.Context, handler http.Handler, path, want string) error {
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/"+path, nil))
	if response.Code >= http.StatusBadRequest || !bytes.Contains(response.Body.Bytes(), []byte(want)) {
		return fmt.Errorf("GET /%s: status %d, want %q in: %s", path, response.Code, want, response.Body)
	}
	return nil
}
