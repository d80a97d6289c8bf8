package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/tokens"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// RecentEnds returns the keys of the runs that have ended or become stuck within the given time.
func (s Store) RecentEnds(ctx context.Context, db pgsql.DB, within time.Duration) (keys []string, _ error) {
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(PollPlans)
	b.Queue(s.sql(recentEndsSQL), s.Saga, s.Now(), within).QueryRow(scan(&keys))
	err := db.SendBatch(ctx, b).Close()
	return keys, s.wrap("read the recent ends", pgsql.MarkOutage(err))
}

// recentEndsSQL asks for orders that only the intended indexes have, like pollSQL.
const recentEndsSQL = `
SELECT ARRAY(SELECT s.key FROM {schema}.sagas s WHERE s.saga = $1 AND s.ended_at >= n.since ORDER BY s.ended_at)
    || ARRAY(SELECT s.key FROM {schema}.sagas s WHERE s.saga = $1 AND s.stuck <> '' AND s.stuck_since >= n.since ORDER BY s.stuck_since)
  FROM (SELECT coalesce($2::timestamptz, now()) - $3::interval AS since) n`

// HoldsWrite reports whether the write that ends at a position has an event that is or was held, and that has not started
// the run with the start event at began.
func (s Store) HoldsWrite(ctx context.Context, db pgsql.DB, tenant string, began, position int64) (held bool, _ error) {
	err := db.QueryRow(ctx, s.sql(holdsWriteSQL), s.Saga, tenancy.Prefix(tenant, HeldKeyPrefix), began, position).Scan(&held)
	return held, s.wrap("look for a held event", pgsql.MarkOutage(err))
}

// holdsWriteSQL knows the other events of the write by their time. The rest of a held event's key is a UUID.
const holdsWriteSQL = `
SELECT EXISTS (
  SELECT FROM {schema}.sagas h
   WHERE h.saga = $1 AND h.key > $2::text AND h.key < $2::text || 'g' AND h.version = 0 AND h.began > $3 AND h.began <= $4
     AND (h.began = $4
          OR (SELECT e.recorded_at FROM {schema}.events e WHERE e.position = h.began) = w.at
             AND (SELECT e.recorded_at FROM {schema}.events e WHERE e.position = $3) IS DISTINCT FROM w.at))
  FROM (SELECT (SELECT e.recorded_at FROM {schema}.events e WHERE e.position = $4) AS at) w`

// HeadToken returns a token that covers every event that is committed.
func (s Store) HeadToken(ctx context.Context, db pgsql.DB) (eventstore.Token, error) {
	const sql = `SELECT ` + eventlog.EpochSQL + `, ` + eventlog.PartitionsSQL + `, ` + eventlog.LastEventSQL
	var epoch uuid.UUID
	var partitions int
	var last int64
	err := db.QueryRow(ctx, s.sql(sql)).Scan(&epoch, &partitions, &last)
	return tokens.Everywhere(epoch, partitions, last, nil), s.wrap("read the token of an end", pgsql.MarkOutage(err))
}
