package telemetry

import (
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/app/instrument/attach"
)

// scope is the instrumentation scope of all spans and metrics.
const scope = "github.com/daybook-go/daybook/telemetry"

// Config selects the providers. The zero value uses the global ones, even if they are set later.
type Config struct {
	// TracerProvider records spans. The provider of package trace/noop turns them off.
	TracerProvider trace.TracerProvider
	// MeterProvider records metrics. The provider of package metric/noop turns them off.
	MeterProvider metric.MeterProvider
	// Baggage lists up to eight keys of OpenTelemetry baggage, separated by commas, such as "tenant.id,origin". Their values
	// are stored with events and commands, and reach the context of every handler, also when spans are off. They are not
	// encrypted or erased. Give every process the same list. Default: none.
	Baggage string
}

// New returns the value for [daybook.Config].Telemetry.
//
// Counters and histograms measure the work of one process, so sum them. Gauges describe the whole store, and every
// process reports them during App.Run, so take their maximum. Each collection reads the gauges on one connection of the
// workers' pool or, without workers, of the pool passed to [daybook.New]. If a query fails or is too slow for the limit
// of five seconds, daybook.collector.up is 0, and the affected gauges keep their last values for three minutes.
//
// With [daybook.Shards], the label daybook.schema is "shard/schema", and spans have the attribute daybook.shard.
//
// In a process with several Apps, token waits and outbox.Enqueue report to the App that owns their store. Admission
// gates report to the App of their bus. A call that could belong to several Apps, such as a direct call of a gate,
// reports to none.
//
// The package's directory has Prometheus alert rules (alerts.yaml) and a Grafana dashboard (dashboard.json).
func New(cfg Config) daybook.Telemetry {
	return func(app attach.App) (attach.Parts, error) {
		var parts attach.Parts
		keys, err := parseBaggageKeys(cfg.Baggage, app.Logger)
		if err != nil {
			return parts, err
		}
		addTracing(&parts, cfg.TracerProvider, keys, app.Shard)
		err = addMetrics(&parts, cfg.MeterProvider, app)
		return parts, err
	}
}
