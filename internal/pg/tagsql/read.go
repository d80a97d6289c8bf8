package tagsql

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/tagging"
)

// A read passes on its events in chunks of this size, so that the keys of their subjects are loaded together.
const chunkEvents, chunkBytes = 256, 1 << 20

// Read calls each with the events that q selects, in position order and from one snapshot. It returns the error of each
// unchanged. each must not use db.
func (t *Tags) Read(ctx context.Context, db pgsql.DB, q tagging.Query, each func(eventstore.RecordedEvent) error) error {
	var chunk []eventstore.RecordedEvent
	var failed error
	flush := func() {
		for i := 0; i < len(chunk) && failed == nil; i++ {
			failed = each(chunk[i])
		}
		chunk = chunk[:0]
	}
	rows, err := db.Query(ctx, t.read, t.Hash(q.Key), q.Types, q.Name)
	if err != nil {
		return readError(q.Name, err)
	}
	defer rows.Close()
	var d eventrows.Decoder
	for failed == nil && rows.Next() {
		var ready bool
		var position *int64
		if err := rows.Scan(append([]any{&ready, &position}, make([]any, len(rows.RawValues())-2)...)...); err != nil {
			return readError(q.Name, err)
		}
		switch {
		case !ready:
			return notReady(q.Name)
		case position == nil: // no event has the tag
			continue
		case rows.RawValues()[2] == nil:
			return &eventstore.HistoryError{Reason: fmt.Sprintf("the tagged event at position %d is missing", *position), Remedy: "attach its table partition again"}
		}
		e, err := d.Event(rows, nil, nil)
		if err != nil {
			return readError(q.Name, err)
		}
		if chunk = append(chunk, e); len(chunk) == chunkEvents || d.Bytes > chunkBytes {
			flush()
			d.Bytes = 0
		}
	}
	if rows.Close(); rows.Err() != nil {
		return readError(q.Name, rows.Err())
	}
	flush()
	return failed
}

// readSQL returns at least one row, which says whether the tag is ready for all types.
const readSQL = `
SELECT y.ready, t.position, ` + eventrows.Columns + `
  FROM (SELECT count(*) = cardinality($2::text[]) AS ready FROM {schema}.tagged_types y WHERE y.type = ANY ($2) AND y.name = $3 AND y.ready) y
  LEFT JOIN {schema}.event_tags t ON t.key = $1 AND t.types && $2
  LEFT JOIN LATERAL (SELECT * FROM {schema}.events x WHERE x.position = t.position LIMIT 1) e ON true
 ORDER BY t.position`

// Holders returns up to two streams that hold a value of a unique key, in the order of their claims.
func (t *Tags) Holders(ctx context.Context, db pgsql.DB, key tagging.Key) (streams []string, _ error) {
	var ready bool
	if err := db.QueryRow(ctx, t.holders, t.Hash(key), key.Name).Scan(&ready, &streams); err != nil {
		return nil, readError(key.Name, err)
	}
	if !ready {
		return nil, notReady(key.Name)
	}
	return streams, nil
}

const holdersSQL = `
SELECT (SELECT coalesce(bool_and(y.ready), false) FROM {schema}.tagged_types y WHERE y.name = $2),
       ARRAY(SELECT h.stream_id FROM {schema}.key_holders($1) h ORDER BY h.claimed_at LIMIT 2)`

func readError(name string, err error) error {
	return fmt.Errorf("postgres: read the events of %q: %w", name, pgsql.MarkOwn(err))
}

func notReady(name string) error {
	return fmt.Errorf("%w: some events may lack %q: run `daybook tags` for the next step", eventstore.ErrTagsNotReady, name)
}
