package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
)

// DropKind identifies a count of dropped events, and says how a definition treats them.
type DropKind struct {
	Cause    flow.DropCause
	Type     string
	Routing  string // changes when the definition may have been corrected
	Accepted bool
}

// Drop counts one dropped event.
func (c *Changes) Drop(d DropKind) { c.drops.add(string(d.Cause), d.Type, d.Routing, d.Accepted) }

// dropsSQL locks its rows in the order of their keys, as ReviewDrops does.
const dropsSQL = `
INSERT INTO {schema}.saga_drops AS d (saga, cause, type, routing, accepted, count)
SELECT $1, u.cause, u.type, u.routing, u.accepted, count(*)
  FROM unnest($3::text[], $4::text[], $5::text[], $6::boolean[]) u(cause, type, routing, accepted)
 GROUP BY u.cause, u.type, u.routing, u.accepted ORDER BY u.cause COLLATE "C", u.type COLLATE "C"
    ON CONFLICT (saga, cause, type) DO UPDATE
   SET routing = excluded.routing, accepted = excluded.accepted, dropped_at = excluded.dropped_at,
       count = excluded.count + CASE WHEN d.dropped_at > excluded.dropped_at - $2::interval THEN d.count ELSE 0 END`

// ReviewDrops removes the counts of events that the definition now routes in another way, and updates which of the rest
// are accepted. It does nothing if a version above the given one is installed.
func (s Store) ReviewDrops(ctx context.Context, tx pgx.Tx, version int, current func(flow.DropCause, string) DropKind) error {
	rows, _ := tx.Query(ctx, s.sql(`
SELECT d.cause, d.type, d.routing, d.accepted FROM {schema}.saga_drops d JOIN {schema}.saga_names n USING (saga)
 WHERE d.saga = $1 AND n.newest <= $2 ORDER BY d.cause, d.type`), s.Saga, version)
	stored, err := pgx.CollectRows(rows, pgx.RowToStructByPos[DropKind])
	if err != nil {
		return s.wrap("read the counts of dropped events", err)
	}
	const where = ` WHERE saga = $1 AND cause = $2 AND type = $3`
	for _, was := range stored {
		switch now := current(was.Cause, was.Type); {
		case now.Routing != was.Routing:
			_, err = tx.Exec(ctx, s.sql(`DELETE FROM {schema}.saga_drops`+where), s.Saga, string(was.Cause), was.Type)
		case now.Accepted != was.Accepted:
			_, err = tx.Exec(ctx, s.sql(`UPDATE {schema}.saga_drops SET accepted = $4`+where), s.Saga, string(was.Cause), was.Type, now.Accepted)
		}
		if err != nil {
			return s.wrap("update the counts of dropped events", err)
		}
	}
	return nil
}
