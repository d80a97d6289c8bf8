package telemetry

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

const metricPrefix = "daybook."

// durationBuckets are in seconds. The SDK's default buckets assume milliseconds.
var durationBuckets = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

// instruments creates the instruments of one App and collects the errors.
type instruments struct {
	meter metric.Meter
	// schema is on every series, so Apps that share a provider do not overwrite each other.
	schema attribute.KeyValue
	gauges []metric.Observable
	err    error
}

func (in *instruments) labels(keys []attribute.Key) *labelCache {
	return &labelCache{schema: in.schema, keys: keys, sets: map[labelValues]labelSet{}}
}

func (in *instruments) counter(name, unit, help string, keys ...attribute.Key) counter {
	c, err := in.meter.Int64Counter(metricPrefix+name, metric.WithUnit(unit), metric.WithDescription(help))
	in.err = errors.Join(in.err, err)
	return counter{c, in.labels(keys)}
}

func (in *instruments) histogram(name, help string, keys ...attribute.Key) histogram {
	h, err := in.meter.Float64Histogram(metricPrefix+name, metric.WithUnit("s"), metric.WithDescription(help),
		metric.WithExplicitBucketBoundaries(durationBuckets...))
	in.err = errors.Join(in.err, err)
	return histogram{h, in.labels(keys)}
}

func (in *instruments) gauge(name, unit, help string) gauge {
	g, err := in.meter.Float64ObservableGauge(metricPrefix+name, metric.WithUnit(unit), metric.WithDescription(help))
	in.gauges, in.err = append(in.gauges, g), errors.Join(in.err, err)
	return g
}

type gauge = metric.Float64ObservableGauge

type counter struct {
	instrument metric.Int64Counter
	labels     *labelCache
}

func (c counter) add(n int, name string) {
	c.instrument.Add(context.Background(), int64(n), c.labels.get(labelValues{name}).add...)
}

type histogram struct {
	instrument metric.Float64Histogram
	labels     *labelCache
}

// record records d. The span of ctx, if any, becomes an exemplar.
func (h histogram) record(ctx context.Context, d time.Duration, values labelValues) {
	h.instrument.Record(ctx, d.Seconds(), h.labels.get(values).record...)
}
