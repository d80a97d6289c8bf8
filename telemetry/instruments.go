package telemetry

import (
	"context"
	"errors"
	"sync"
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

const (
	// maxLabelSets bounds the series of one instrument. Beyond it, new names are reported as otherLabel.
	maxLabelSets = 1000
	otherLabel   = "_OTHER"
)

// labelValues holds a name, such as a command type, and up to two values from fixed sets. Empty values are omitted.
type labelValues [3]string

// labelSet is an attribute set in the forms that instruments accept without allocating.
type labelSet struct {
	add    []metric.AddOption
	record []metric.RecordOption
}

// labelCache builds each attribute set of an instrument once.
type labelCache struct {
	schema attribute.KeyValue
	keys   []attribute.Key

	mu   sync.RWMutex
	sets map[labelValues]labelSet
}

func (c *labelCache) get(values labelValues) labelSet {
	c.mu.RLock()
	set, ok := c.sets[values]
	c.mu.RUnlock()
	if ok {
		return set
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.sets) >= maxLabelSets {
		values[0] = otherLabel
	}
	if set, ok := c.sets[values]; ok {
		return set
	}
	attrs := []attribute.KeyValue{c.schema}
	for i, key := range c.keys {
		if values[i] != "" {
			attrs = append(attrs, key.String(values[i]))
		}
	}
	option := metric.WithAttributes(attrs...)
	set = labelSet{[]metric.AddOption{option}, []metric.RecordOption{option}}
	c.sets[values] = set
	return set
}
