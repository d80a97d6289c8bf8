package telemetry

import (
	"sync"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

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
