package transfer

import (
	"context"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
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
	state    streamState
	imported bool
}

// withStreams adds to each event the state of its stream, and whether it was imported. It reads both after the event, so
// that it sees what the event's transaction has changed.
func (d Database) withStreams(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error]) iter.Seq2[exportedEvent, error] {
	return func(yield func(exportedEvent, error) bool) {
		var held []eventstore.RecordedEvent
		var size int
		flush := func() bool {
			if len(held) == 0 {
				return true
			}
			states, imports, err := d.streamStates(ctx, held)
			for _, e := range held {
				if !yield(exportedEvent{e, states[e.Stream.String()], imports.Contains(&e)}, err) || err != nil {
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

// streamStates returns the streams of events that are closed or have a period, and the imports among events.
func (d Database) streamStates(ctx context.Context, events []eventstore.RecordedEvent) (map[string]streamState, eventlog.Imports, error) {
	names := make([]string, len(events))
	for i, e := range events {
		names[i] = e.Stream.String()
	}
	var name string
	var state streamState
	states := map[string]streamState{}
	var imports eventlog.Imports
	b := &pgx.Batch{}
	imports.Load(b, d.Schema, events[0].Position.Ordinal(), events[len(events)-1].Position.Ordinal())
	b.Queue(d.sql(`
SELECT s.stream_id, CASE WHEN s.closed THEN s.version ELSE 0 END, s.truncated_before
  FROM unnest($1::text[]) AS u(stream_id), LATERAL (SELECT * FROM {schema}.streams x WHERE x.stream_id = u.stream_id LIMIT 1) s
 WHERE s.closed OR s.truncated_before > 0`), names).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&name, &state.closedAt, &state.periodAt}, func() error {
			states[name] = state
			return nil
		})
		return err
	})
	err := pgsql.Maintenance(d.Pool).SendBatch(ctx, b).Close()
	return states, imports, err
}

// pageMarks has what the lines of a page say about their events beside the columns of the log. A line's number serves
// as the position of its event.
type pageMarks struct {
	closing, opening map[int64]bool
	imports          eventlog.Imports // those of the source
}

// marks reads the marks of the lines (after, through]. If the file does not say which events its source had imported,
// all count as such.
func (im *importer) marks(ctx context.Context, after, through int64) (*pageMarks, error) {
	var line int64
	var closes, startsPeriod, imported bool
	m := &pageMarks{closing: map[int64]bool{}, opening: map[int64]bool{}}
	rows, _ := im.conn.Query(ctx, `
SELECT position, closes, starts_period, imported FROM lines WHERE position > $1 AND position <= $2 AND kind = 'event' ORDER BY 1`, after, through)
	_, err := pgx.ForEachRow(rows, []any{&line, &closes, &startsPeriod, &imported}, func() error {
		m.closing[line] = closes
		m.opening[line] = startsPeriod
		if imported || !im.isExport || im.lacksLifecycle {
			m.imports.Add(line)
		}
		return nil
	})
	return m, err
}

func (m *pageMarks) lifecycle() *postgres.ImportLifecycle {
	return &postgres.ImportLifecycle{
		Closes:       func(e eventstore.RecordedEvent) bool { return m.closing[e.Position.Ordinal()] },
		StartsPeriod: func(e eventstore.RecordedEvent) bool { return m.opening[e.Position.Ordinal()] },
	}
}
