package telemetry

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/daybook-go/daybook/internal/appview"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

// collectTimeout is half of Prometheus's default scrape timeout, so counters still arrive while the database hangs.
const collectTimeout = 5 * time.Second

// collector reads the gauges from the database whenever the SDK collects. It caches nothing, so no value is stale.
// Every process collects, so a dead worker is reported as long as any process survives.
type collector struct {
	*instruments
	app     appview.App
	up      gauge
	state   stateGauges
	failing atomic.Bool
}

func newCollector(in *instruments, app appview.App) *collector {
	up := in.gauge("collector.up", "{collector}", "1 if the other gauges were read from the database, 0 if they are absent.")
	return &collector{instruments: in, app: app, up: up, state: newStateGauges(in)}
}

// run reports the gauges until ctx ends.
func (c *collector) run(ctx context.Context, db *pgxpool.Pool) error {
	registration, err := c.meter.RegisterCallback(func(collection context.Context, o metric.Observer) error {
		collection, cancel := c.app.Latency.WithTimeout(collection, collectTimeout)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		err := c.collect(collection, db, func(g gauge, value float64, attrs ...attribute.KeyValue) {
			o.ObserveFloat64(g, value, metric.WithAttributes(append(attrs, c.schema)...))
		})
		if wasFailing := c.failing.Swap(err != nil); err != nil && !wasFailing && ctx.Err() == nil {
			c.app.Logger.Warn("telemetry: reading the gauges failed", "error", err)
		}
		return nil // an error could make the reader drop the application's other metrics
	}, c.gauges...)
	if err != nil {
		return fmt.Errorf("telemetry: register the gauges: %w", err)
	}
	<-ctx.Done()
	return registration.Unregister()
}

func (c *collector) collect(ctx context.Context, db *pgxpool.Pool, set setGauge) error {
	reading, err := overview.Read(ctx, db, c.app.Schema)
	set(c.up, oneIf(err == nil))
	if err == nil {
		c.state.report(set, reading)
	}
	return err
}
