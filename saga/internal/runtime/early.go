package runtime

import (
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// An event that is routed by key can overtake the start event of its instance: the start event may be blocked, or a broker
// may deliver it later. Such an early event is stored, and the run receives it when it starts.

// ExpectReordering implements [consumer.OrderSensitive].
func (p *eventPlan) ExpectReordering() { p.reordered = true }

// keysWithoutRun returns the keys for which c may be early, each with its ended run or nil.
func (p *eventPlan) keysWithoutRun(c *routedEvent, seen map[store.Delivery]bool) map[string]*instance {
	v := c.routeFor(p.newest) // only this version starts runs
	if !p.reordered || v == nil {
		return nil
	}
	keys := map[string]*instance{}
	for _, key := range v.keys {
		last := p.latest[key]
		if last == nil || last.ended() && !p.predatesRun(c, last, seen) && p.origins[c.cause].From != last.ID {
			keys[key] = last
		}
	}
	return keys
}

// storeEarly stores c, after its delivery, for each of the keys where it has started no run and no ended run has acted on it.
// sent are the commands that the delivery caused.
func (p *eventPlan) storeEarly(c *routedEvent, keys map[string]*instance, sent []store.Command) error {
	for key, last := range keys {
		if p.latest[key] != last {
			continue
		}
		if last != nil && (!last.ended() || len(last.buffer) > 0 || slices.ContainsFunc(sent, func(s store.Command) bool { return s.From == last.ID })) {
			continue
		}
		encoded, err := store.EncodeInput(flow.Input{Event: c.event, ByKey: true}, c.event.ID.String())
		if err != nil {
			return fmt.Errorf("saga: store an early event for key %q of %q: %w", key, p.name, err)
		}
		position := c.event.Position.Ordinal()
		p.changes.AddEarly(key, position, encoded)
		p.lastEarly[key] = max(p.lastEarly[key], position)
	}
	return nil
}

// bufferEarly gives the runs that have just started the early events that follow their start event. The poller applies
// them, so one that fails makes the instance stuck and does not block the start event again.
func (p *eventPlan) bufferEarly() {
	for _, in := range p.started {
		if p.lastEarly[in.Key] > in.Began {
			in.hasEarly = true
			p.changes.BufferEarly(in.Row)
			p.counts[Held]++
			delete(p.lastEarly, in.Key)
		}
	}
	p.started = p.started[:0]
}
