package window

import (
	"context"
	"fmt"
	"iter"

	"github.com/daybook-go/daybook/eventstore"
)

// recount yields the rows that the log produces when no event is late, by key and start. It holds about maxRows rows,
// or all sessions of one key, and reads the log again for the rest.
func (s *spec[S]) recount(ctx context.Context, log eventstore.AllReader, maxRows int) iter.Seq2[Row[S], error] {
	return func(yield func(Row[S], error) bool) {
		var through eventstore.Position
		for from := new(rowID); from != nil; {
			p := &recountPass[S]{engine: s.newEngine(&clock{}), from: *from, maxRows: maxRows}
			p.wanted = p.covers
			var err error
			if through, err = p.read(ctx, log, through); err != nil {
				yield(Row[S]{}, fmt.Errorf("window: recount %q: %w", s.Name, err))
				return
			}
			for _, e := range p.sorted() {
				e.markFired()
				if !yield(e.Row, nil) {
					return
				}
			}
			from = p.ceiling
		}
	}
}

// recountPass computes the rows in [from, ceiling).
type recountPass[S any] struct {
	*engine[S]
	from    rowID
	ceiling *rowID // nil while all remaining rows fit
	maxRows int
}

func (p *recountPass[S]) covers(id rowID) bool {
	return id.compare(p.from) >= 0 && (p.ceiling == nil || id.compare(*p.ceiling) < 0)
}

// read folds the log up to through, or to its end if through is zero. It returns the last position read.
func (p *recountPass[S]) read(ctx context.Context, log eventstore.AllReader, through eventstore.Position) (last eventstore.Position, _ error) {
	for e, err := range log.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{Types: p.types}) {
		if err != nil {
			return last, err
		}
		if !through.IsZero() && e.Position.After(through) {
			break
		}
		if err := p.count(&e); err != nil {
			return last, fmt.Errorf("event %q at position %s: %w", e.Type, e.Position, err)
		}
		if len(p.rows) > p.maxRows {
			p.lowerCeiling()
		}
		last = e.Position
	}
	return last, nil
}

func (p *recountPass[S]) count(e *eventstore.RecordedEvent) error {
	items, err := p.decodeEvent(nil, e, 0)
	for i := 0; i < len(items) && err == nil; i++ {
		if items[i].fold != nil {
			err = p.add(&items[i])
		}
	}
	return err
}

// lowerCeiling leaves the upper half of the rows to a later pass. A key's sessions can still merge, so they stay together.
func (p *recountPass[S]) lowerCeiling() {
	rows := p.sorted()
	ceiling := rows[len(rows)/2].id()
	if p.sessions {
		ceiling.start = 0
		if ceiling.key == rows[0].Key {
			ceiling.key += "\x00" // the next possible key
		}
	}
	for _, e := range rows {
		if e.id().compare(ceiling) >= 0 {
			p.ceiling = &ceiling
			delete(p.rows, e.id())
			delete(p.byKey, e.Key)
		}
	}
	p.maxRows = max(p.maxRows, 2*len(p.rows))
}
