package transfer

import (
	"context"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// An export holds this many events, or bytes of payloads and headers, while it reads the state of their streams.
const (
	heldEvents = 1000
	heldBytes  = 4 << 20
)

// streamState has the versions at which a stream was closed and its current period starts, or 0.
type streamState struct{ closedAt, periodAt eventstore.Version }

type exportedEvent struct {
	eventstore.RecordedEvent
	state streamState
}

// withStreams adds the state of its stream to each event. It reads the state after the event, so that it sees what the
// event's append has changed.
func (d Database) withStreams(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error]) iter.Seq2[exportedEvent, error] {
	return func(yield func(exportedEvent, error) bool) {
		var held []eventstore.RecordedEvent
		var size int
		flush := func() bool {
			states, err := d.streamStates(ctx, held)
			for _, e := range held {
				if !yield(exportedEvent{e, states[e.Stream.String()]}, err) || err != nil {
					return false
				}
			}
			held = nil
			size = 0
			return true
		}
		for e, err := range events {
			if err != nil {
				yield(exportedEvent{}, err)
				return
			}
			held = append(held, e)
			size += len(e.Data)
			for name, value := range e.Metadata.Headers {
				size += len(name) + len(value)
			}
			if (len(held) == heldEvents || size >= heldBytes) && !flush() {
				return
			}
		}
		flush()
	}
}

// streamStates returns the streams of events that are closed or have a period.
func (d Database) streamStates(ctx context.Context, events []eventstore.RecordedEvent) (map[string]streamState, error) {
	names := make([]string, len(events))
	for i, e := range events {
		names[i] = e.Stream.String()
	}
	var name string
	var state streamState
	states := map[string]streamState{}
	rows, _ := pgsql.Maintenance(d.Pool).Query(ctx, d.sql(`
SELECT s.stream_id, CASE WHEN s.closed THEN s.version ELSE 0 END, s.truncated_before
  FROM unnest($1::text[]) AS u(stream_id), LATERAL (SELECT * FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s
 WHERE s.closed OR s.truncated_before > 0`), names)
	_, err := pgx.ForEachRow(rows, []any{&name, &state.closedAt, &state.periodAt}, func() error {
		states[name] = state
		return nil
	})
	return states, err
}

// lifecycle returns the Lifecycle of an import of the lines (after, through]. An event's position must be its line.
func (im *importer) lifecycle(ctx context.Context, after, through int64) (func(eventstore.RecordedEvent) (closes, startsPeriod bool), error) {
	var line int64
	var marks struct{ closes, startsPeriod bool }
	closing := map[int64]bool{}
	opening := map[int64]bool{}
	rows, _ := im.conn.Query(ctx, `
SELECT position, closes, starts_period FROM lines WHERE position > $1 AND position <= $2 AND (closes OR starts_period)`, after, through)
	_, err := pgx.ForEachRow(rows, []any{&line, &marks.closes, &marks.startsPeriod}, func() error {
		closing[line] = marks.closes
		opening[line] = marks.startsPeriod
		return nil
	})
	return func(e eventstore.RecordedEvent) (bool, bool) {
		return closing[e.Position.Ordinal()], opening[e.Position.Ordinal()]
	}, err
}
