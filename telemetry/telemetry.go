package telemetry

import (
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/instrument/attach"
)

// scope is the instrumentation scope of all spans and metrics.
const scope = "github.com/daybook-go/daybook/telemetry"

// Config selects the providers. The zero value uses the global ones, even if they are set later.
type Config struct {
	// TracerProvider records spans. The provider of package trace/noop turns them off.
	TracerProvider trace.TracerProvider
	// MeterProvider records metrics. The provider of package metric/noop turns them off.
	MeterProvider metric.MeterProvider
}

// New returns the value for [daybook.Config].Telemetry.
func New(cfg Config) daybook.Telemetry {
	return func(app attach.App) (attach.Parts, error) {
		var parts attach.Parts
		addTracing(&parts, cfg.TracerProvider)
		return parts, nil
	}
}
