package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// BlockedKey is a partition key whose events wait for a dead letter, or are being applied after one.
type BlockedKey struct {
	Name      string
	Partition int
	First     int64 // the position of the first event that has not taken effect
	// Handler and Fingerprint are those of that event's dead letter, if it has an open one.
	Handler, Fingerprint string
}

// BlockedKeys returns the blocked keys of the saga's events. Config.MaxParked limits their number.
func (s Store) BlockedKeys(ctx context.Context, db pgsql.DB) ([]BlockedKey, error) {
	rows, _ := db.Query(ctx, s.sql(blockedKeysSQL), EventsConsumer(s.Saga), ConsumerVersion)
	keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[BlockedKey])
	return keys, s.wrap("read the blocked keys", err)
}

var blockedKeysSQL = `
SELECT p.sequence, p.partition, p.first_position, coalesce(l.handler, ''), coalesce(l.fingerprint, '')
  FROM {schema}.parked p LEFT JOIN LATERAL (` + parking.CauseOfKeySQL("$1", "$2", "''", "p.sequence") + `) l ON true
 WHERE p.consumer = $1 AND p.version = $2 AND p.topic = ''`

// unblockedTimersSQL selects the held timers whose partition key is no longer blocked. The obstacle of a saga's held
// timer is that key. The parameters are SQL expressions.
func unblockedTimersSQL(queue, consumer, now string) string {
	return `SELECT t.name FROM (` + timers.HeldSQL(queue, "(SELECT coalesce("+now+"::timestamptz, clock_timestamp()))") + `) t
 WHERE NOT EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = ` + consumer + ` AND p.topic = '' AND p.sequence = t.obstacle COLLATE "C" OFFSET 0)
 ORDER BY t.visible_at, t.id + 0`
}

// EndHolds makes the timers of [Status.Unblocked] due again.
func (s Store) EndHolds(ctx context.Context, db pgsql.DB, names []string) error {
	b := &pgx.Batch{}
	timers.EndHolds(b, s.Schema, TimerQueue(s.Saga), names)
	return s.wrap("release held timers", pgsql.ReadCommitted(db).SendBatch(ctx, b).Close())
}
