package main

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/reports"
)

// lagMeter measures the time from each write until the relay publishes it, and until the slowest projection applies it.
// It observes the relay and the projections, and is safe for concurrent use.
type lagMeter struct {
	eventstore.Observer
	now func() time.Time

	mu          sync.Mutex
	writes      []write
	relay       *consumerLag
	projections map[string]*consumerLag
}

// write is one append: its position in each partition, and the time when it was confirmed.
type write struct {
	marks []eventstore.Mark
	at    time.Time
}

// consumerLag tracks the progress of the relay or of one projection.
type consumerLag struct {
	checkpoint eventstore.Position         // applies to all partitions
	partitions map[int]eventstore.Position // progress in individual partitions
	pending    []int                       // indexes of the writes not yet processed
	lags       []time.Duration             // indexed like lagMeter.writes
	observed   bool                        // the consumer has reported progress in this process
}

func newLagMeter(now func() time.Time) *lagMeter {
	m := &lagMeter{Observer: eventstore.NopObserver{}, now: now, relay: newConsumerLag(), projections: map[string]*consumerLag{}}
	for _, model := range reports.All() {
		m.projections[model.ConsumerRef().Name] = newConsumerLag()
	}
	return m
}

func newConsumerLag() *consumerLag { return &consumerLag{partitions: map[int]eventstore.Position{}} }

// wrap makes m forward all observations to next, which may be nil, and returns m.
func (m *lagMeter) wrap(next eventstore.Observer) eventstore.Observer {
	if next != nil {
		m.Observer = next
	}
	return m
}

// recordWrite records an append that was just confirmed.
func (m *lagMeter) recordWrite(token eventstore.Token) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := write{marks: token.Marks(), at: m.now()}
	m.writes = append(m.writes, w)
	for _, c := range m.consumers() { // a consumer may process the write before the writer gets its confirmation
		c.lags = append(c.lags, 0)
		c.pending = append(c.pending, len(m.writes)-1)
		c.recordLags(m.writes, w.at)
	}
}

func (m *lagMeter) consumers() []*consumerLag {
	return slices.AppendSeq([]*consumerLag{m.relay}, maps.Values(m.projections))
}

// ObservePublish records the relay's progress after the broker accepted a page.
func (m *lagMeter) ObservePublish(o eventstore.PublishObservation) {
	m.Observer.ObservePublish(o)
	if o.Err == nil {
		m.recordProgress(m.relay, o.Through, nil)
	}
}

// ObserveBatch records a projection's progress after it committed a batch.
func (m *lagMeter) ObserveBatch(o eventstore.BatchObservation) {
	m.Observer.ObserveBatch(o)
	if model := m.projections[o.Consumer]; model != nil && o.Err == nil {
		m.recordProgress(model, o.Through, o.Marks)
	}
}

func (m *lagMeter) recordProgress(c *consumerLag, checkpoint eventstore.Position, marks []eventstore.Mark) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c.observed = true
	if checkpoint.After(c.checkpoint) {
		c.checkpoint = checkpoint
	}
	for _, mark := range marks {
		if mark.Position.After(c.partitions[mark.Partition]) {
			c.partitions[mark.Partition] = mark.Position
		}
	}
	c.recordLags(m.writes, m.now())
}

// recordLags records the lag of each pending write that the consumer has processed.
func (c *consumerLag) recordLags(writes []write, now time.Time) {
	c.pending = slices.DeleteFunc(c.pending, func(i int) bool {
		if !c.hasProcessed(writes[i].marks) {
			return false
		}
		c.lags[i] = now.Sub(writes[i].at)
		return true
	})
}

func (c *consumerLag) hasProcessed(marks []eventstore.Mark) bool {
	for _, mark := range marks {
		if mark.Position.After(c.checkpoint) && mark.Position.After(c.partitions[mark.Partition]) {
			return false
		}
	}
	return true
}

// publishLag summarizes the relay's lag. All writes must have been published by doneAt.
func (m *lagMeter) publishLag(doneAt time.Time) string {
	return m.summary(doneAt, []*consumerLag{m.relay})
}

// projectionLag summarizes the lag of the slowest projection. All projections must have caught up by doneAt.
func (m *lagMeter) projectionLag(doneAt time.Time) string {
	return m.summary(doneAt, slices.Collect(maps.Values(m.projections)))
}

// summary formats the median and maximum lag. The lag of a write is that of the slowest consumer.
func (m *lagMeter) summary(doneAt time.Time, consumers []*consumerLag) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	lags := make([]time.Duration, len(m.writes))
	for _, c := range consumers {
		if !c.observed {
			return "unknown, because another process did the work"
		}
		for _, i := range c.pending { // processed, but not yet reported to the meter
			c.lags[i] = doneAt.Sub(m.writes[i].at)
		}
		c.pending = nil
		for i, lag := range c.lags {
			lags[i] = max(lags[i], lag)
		}
	}
	slices.Sort(lags)
	return fmt.Sprintf("%s in the median, %s at most", lags[len(lags)/2].Round(100*time.Microsecond), lags[len(lags)-1].Round(100*time.Microsecond))
}
