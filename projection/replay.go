package projection

import (
	"fmt"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// replayChunk is the number of events that a replay buffers.
const replayChunk = 500

// Replay folds events in memory and returns the resulting rows, without using a table. Use it to compute the view at an
// earlier point, or for selected streams. It skips events that the view has no fold for. Memory use grows with the
// number of rows.
//
//	rows, err := Balances.Replay(store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}))
func (v View[K, S]) Replay(events iter.Seq2[eventstore.RecordedEvent, error]) (map[K]S, error) {
	c, err := v.compile()
	if err != nil {
		return nil, fmt.Errorf("projection: define %q version %d: %w", v.Name, v.Version, err)
	}
	rows := map[K]S{}
	chunk := make([]eventstore.RecordedEvent, 0, replayChunk)
	for e, err := range events {
		if err != nil {
			return nil, fmt.Errorf("projection: replay %q version %d: %w", v.Name, v.Version, err)
		}
		if !upcast.Selects(c.names, e.Type, e.Metadata.Headers) {
			continue
		}
		if chunk = append(chunk, e); len(chunk) == replayChunk {
			if err := c.replay(chunk, rows, nil); err != nil {
				return nil, err
			}
			chunk = chunk[:0]
		}
	}
	return rows, c.replay(chunk, rows, nil)
}

// replay folds events into rows. If selected is not nil, only the keys that it accepts are folded.
func (c *compiled[K, S]) replay(events []eventstore.RecordedEvent, rows map[K]S, selected func(K, *eventstore.RecordedEvent) bool) error {
	p, err := c.plan(events)
	if err == nil {
		for i, k := range p.keys {
			p.rows[i].state, p.rows[i].stored = rows[k]
		}
		if selected != nil {
			p.steps = slices.DeleteFunc(p.steps, func(s step[S]) bool { return !selected(p.keys[s.key], &events[s.event]) })
		}
		err = p.fold()
	}
	if err != nil {
		return fmt.Errorf("projection: replay %q version %d: %w", c.view.Name, c.view.Version, atEvent(events, err))
	}
	for i, k := range p.keys {
		if p.rows[i].gone {
			delete(rows, k)
		} else if p.rows[i].lastEvent > 0 {
			rows[k] = p.rows[i].state
		}
	}
	return nil
}
