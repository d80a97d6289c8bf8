package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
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

// BlockedKeys returns the blocked keys of the saga's events that belong to some tenants, or all if tenants is nil.
// Config.MaxParked limits their number.
func (s Store) BlockedKeys(ctx context.Context, db pgsql.DB, tenants []string) ([]BlockedKey, error) {
	sql := blockedKeysSQL
	args := []any{EventsConsumer(s.Saga), ConsumerVersion}
	if tenants != nil {
		sql += " AND {schema}.tenant_of(p.sequence) = ANY ($3::text[])"
		args = append(args, tenants)
	}
	rows, _ := db.Query(ctx, s.sql(sql), args...)
	keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[BlockedKey])
	return keys, s.wrap("read the blocked keys", err)
}

var blockedKeysSQL = `
SELECT p.sequence, p.partition, p.first_position, coalesce(l.handler, ''), coalesce(l.fingerprint, '')
  FROM {schema}.parked p LEFT JOIN LATERAL (` + parking.CauseOfKeySQL("$1", "$2", "''", "p.sequence") + `) l ON true
 WHERE p.consumer = $1 AND p.version = $2 AND p.topic = '' AND NOT ` + parking.IsBacklogSQL("p")

// TenantBacklog is a backlog of the saga's events; see package parking.
type TenantBacklog struct {
	Tenant, Key string
	// Oldest is a time before which none of its events was recorded.
	Oldest time.Time
}

// TenantBacklogs returns the backlogs of some tenants.
func (s Store) TenantBacklogs(ctx context.Context, db pgsql.DB, tenants []string) ([]TenantBacklog, error) {
	rows, _ := db.Query(ctx, s.sql(backlogsSQL("$1")+" AND b.tenant = ANY ($2::text[])"), EventsConsumer(s.Saga), tenants)
	backlogs, err := pgx.CollectRows(rows, pgx.RowToStructByPos[TenantBacklog])
	return backlogs, s.wrap("read the backlogs of tenants", err)
}

func backlogsSQL(consumer string) string {
	return `SELECT b.tenant, b.sequence, coalesce(` + parking.BacklogOldestSQL("b") + `, 'epoch') AS oldest
  FROM (` + parking.BacklogsSQL + `) b WHERE b.consumer = ` + consumer
}

// unblockedTimersSQL selects the held timers whose partition key is no longer blocked. The obstacle of a saga's held
// timer is that key, or that of its tenant's backlog. The parameters are SQL expressions.
func unblockedTimersSQL(queue, consumer, now string) string {
	return `SELECT t.name FROM (` + timers.HeldSQL(queue, "(SELECT coalesce("+now+"::timestamptz, clock_timestamp()))") + `) t
 WHERE NOT EXISTS (SELECT FROM {schema}.parked p WHERE p.consumer = ` + consumer + ` AND p.topic = '' AND p.sequence = t.obstacle COLLATE "C" OFFSET 0)
 ORDER BY t.visible_at, t.id + 0`
}

// unblockedTimers returns up to limit held timers that need not wait any longer. Its statement is planned each time,
// because the best index of the blocked keys depends on their number.
func (s Store) unblockedTimers(ctx context.Context, db pgsql.DB, limit int) (names []string, err error) {
	var hasBacklog bool
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(OrderedPlans)
	b.Queue(s.sql(unblockedSQL), TimerQueue(s.Saga), EventsConsumer(s.Saga), s.Now(), limit).QueryRow(scan(&names, &hasBacklog))
	if err := db.SendBatch(ctx, b).Close(); err != nil || !hasBacklog || len(names) == limit {
		return names, err
	}
	passed, err := s.passedTimers(ctx, db, limit-len(names))
	return append(names, passed...), err
}

var unblockedSQL = `
SELECT ARRAY(` + unblockedTimersSQL("$1", "$2", "$3") + ` LIMIT $4),
       $3::timestamptz IS NULL AND EXISTS (SELECT FROM (` + parking.BacklogsSQL + `) b WHERE b.consumer = $2)`

// passedTimers returns up to limit held timers whose tenant's backlog has no event left from before their due time.
// It is no part of unblockedSQL, which is planned each time and would pay for the table of events.
func (s Store) passedTimers(ctx context.Context, db pgsql.DB, limit int) (names []string, err error) {
	b := &pgx.Batch{} // one implicit transaction
	b.Queue(OrderedPlans)
	b.Queue(s.sql(passedTimersSQL), TimerQueue(s.Saga), EventsConsumer(s.Saga), limit).QueryRow(scan(&names))
	err = db.SendBatch(ctx, b).Close()
	return names, err
}

var passedTimersSQL = `
WITH backlogs AS MATERIALIZED (` + backlogsSQL("$2") + `)
SELECT ARRAY(SELECT t.name FROM (` + timers.HeldSQL("$1", "(SELECT clock_timestamp())") + `) t
              WHERE EXISTS (SELECT FROM backlogs b WHERE b.sequence = t.obstacle COLLATE "C" AND b.oldest > t.due_at)
              ORDER BY t.visible_at, t.id + 0 LIMIT $3)`

// EndHolds makes the timers of [Status.Unblocked] due again.
func (s Store) EndHolds(ctx context.Context, db pgsql.DB, names []string) error {
	b := &pgx.Batch{}
	timers.EndHolds(b, s.Schema, TimerQueue(s.Saga), names)
	return s.wrap("release held timers", pgsql.ReadCommitted(db).SendBatch(ctx, b).Close())
}
