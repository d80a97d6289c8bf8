package postgres

import (
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
)

// storedIDError refuses an append because a stream already has one of its event IDs.
type storedIDError struct{ stream eventstore.StreamID }

// Error names the stream and the remedy.
func (e *storedIDError) Error() string {
	return fmt.Sprintf("%v: stream %q already has an event ID of this append: retry the original append, or use new IDs", e.Unwrap(), e.stream)
}

// Unwrap returns [eventstore.ErrReusedID].
func (*storedIDError) Unwrap() error { return eventstore.ErrReusedID }

// queueIDSearch queues a search for the caller's event IDs among the last [eventstore.RepeatWindow] events of each
// stream, and reports whether it queued anything. Call it between the stream locks and the append. A match sets a
// transaction-local setting that makes the append write nothing. That needs no extra round trip, and leaves a caller's
// transaction usable.
func (p *plan) queueIDSearch(b *pgx.Batch) (queued bool) {
	if !p.ownIDs {
		return false
	}
	rest := p.rows.EventIDs()
	for i, w := range p.writes {
		o, ids := &p.states[i], rest[:len(w.Events)]
		rest = rest[len(ids):]
		if !mayRepeatIDs(w) {
			continue
		}
		queued = true
		b.Queue(p.sql.searchIDs, w.Stream.String(), ids, eventstore.RepeatWindow).Query(func(rows pgx.Rows) error {
			var version int64
			var id pgtype.UUID
			_, err := pgx.ForEachRow(rows, []any{&version, &id, nil}, func() error {
				o.storedID, o.storedAfter = true, eventstore.Version(version-1-int64(slices.Index(ids, id)))
				return nil
			})
			return err
		})
	}
	return queued
}

// mayRepeatIDs reports whether the stream could already have one of the write's event IDs.
func mayRepeatIDs(w eventstore.Write) bool {
	expected, exact := w.Expected.Exact()
	return len(w.Events) > 0 && !w.NewIDs && (!exact || expected > 0)
}

const (
	// The bound is a subquery, so that every plan has it as an index condition.
	searchIDsSQL = `
SELECT e.version, e.id, set_config('daybook.stored_ids', '1', true)
  FROM {schema}.events e
 WHERE e.stream_id = $1 AND e.version > (SELECT s.version - $3::bigint FROM {schema}.streams s WHERE s.stream_id = $1)
   AND e.id = ANY ($2::uuid[])
 ORDER BY e.version LIMIT 1`

	endIDSearchSQL = `SELECT set_config('daybook.stored_ids', '', true)`
)
