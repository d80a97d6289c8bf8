package store

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// startWindow limits the search for start events to the beginning of a stream, so that long streams cost no more.
const startWindow = 100

var startEventsSQL = `
SELECT ` + eventlog.Columns + ` FROM unnest($1::text[]) u(stream), LATERAL ` + eventlog.OfStreamSQL("e.*", "u.stream") + ` e
 WHERE e.version <= $3 AND e.type = ANY ($2::text[])`

// StartEvents reads the events of the given types among the first events of each stream.
func (s Store) StartEvents(ctx context.Context, db pgsql.DB, streams, types []string) ([]eventstore.RecordedEvent, error) {
	rows, _ := db.Query(ctx, s.sql(startEventsSQL), streams, types, startWindow) // Collect returns the error
	events, _, err := eventlog.Collect(rows, len(streams))
	return events, s.wrap("read start events", err)
}

// StartOf reads the start event of a run, which is nil if the log lacks it. It also reports whether the run is the first
// stored one of its key.
func (s Store) StartOf(ctx context.Context, db pgsql.DB, r Row) (start *eventstore.RecordedEvent, first bool, _ error) {
	events, err := eventlog.Reader{DB: db, Schema: s.Schema}.At(ctx, []int64{r.Began})
	if err != nil || len(events) == 0 {
		return nil, false, s.wrap("read a start event", err)
	}
	const sql = `SELECT NOT EXISTS (SELECT FROM {schema}.sagas WHERE saga = $1 AND key = $2 AND run < $3)`
	err = db.QueryRow(ctx, s.sql(sql), s.Saga, r.Key, r.Run).Scan(&first)
	return &events[0], first, s.wrap("look for earlier runs", err)
}
