package store

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A removed instance or command must not come back if its event is delivered again. Up to the first blocked event,
// saga_names.cleaned_through prevents that for all events. It cannot pass a blocked event, which has yet to take effect. So each
// later event of a removed row leaves a marker, until saga_names.cleaned_through has passed it. A marker is a row of saga_history
// without a key, whose entry is the event's position.

// markersSQL selects from the markers m of the saga $1.
const markersSQL = ` FROM {schema}.saga_history m WHERE m.saga = $1 AND m.key = '' AND m.run = 0`

// Clean removes up to limit instances that ended more than retention ago, and have no open command. For a reactor, it
// removes up to limit old commands instead. The count is stored in removed.
func (s Store) Clean(b *pgx.Batch, reactor bool, retention time.Duration, limit int, removed *int) {
	sql := cleanSQL
	if reactor {
		sql = cleanReactorSQL
	}
	b.Queue(OrderedPlans)
	b.Queue(s.sql(sql), s.Saga, s.Now(), retention, limit, EventsConsumer(s.Saga)).QueryRow(scan(removed))
}

// safeSQL defines safe and waiting. The saga has read all events up to safe.checkpoint, and none up to safe.upto is
// blocked. waiting has the blocked keys and backlogs. Their tenant is NULL in a store without tenants.
var safeSQL = `
safe AS MATERIALIZED (
  SELECT c.checkpoint, least(c.checkpoint, ` + parking.FirstBlockedSQL("$5", "1") + ` - 1) AS upto
    FROM (SELECT ` + registry.CheckpointSQL("$5", "1") + ` AS checkpoint) c),
waiting AS MATERIALIZED (
  SELECT w.*, CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN {schema}.tenant_of(w.sequence) END AS tenant FROM (` + parking.WaitingSQL("$5", "1") + `) w)`

// rememberSQL records what old has removed. old has the columns began and run, and seen has the positions of its events.
const rememberSQL = `
marked AS (
  INSERT INTO {schema}.saga_history (saga, key, run, entry, kind)
  SELECT $1, '', 0, seen.position, 'removed' FROM seen WHERE seen.position > (SELECT upto FROM safe) ON CONFLICT DO NOTHING),
passed AS (
  DELETE FROM {schema}.saga_history WHERE ctid = ANY (ARRAY(
    SELECT m.ctid` + markersSQL + ` AND m.entry <= (SELECT upto FROM safe) ORDER BY m.entry LIMIT 10000 FOR UPDATE SKIP LOCKED))
  RETURNING entry),
known AS (
  UPDATE {schema}.saga_names n
     SET cleaned_through = greatest(n.cleaned_through, (SELECT max(began) FROM old, safe WHERE began <= upto), (SELECT max(entry) FROM passed)),
         runs = greatest(n.runs, (SELECT max(run) FROM old))
   WHERE n.saga = $1 AND (EXISTS (SELECT FROM old) OR EXISTS (SELECT FROM passed)))`

// neededSQL is true if a waiting event may concern the run s. Either the key of s is that of the event's stream, or s
// has events on both sides of it. A start event may then be a duplicate, which only the history of s can show.
// It may also be the last event of s, which a local step has delivered to s alone. A marker would hide it from other runs.
const neededSQL = `EXISTS (
  SELECT FROM waiting w
   WHERE s.key IN (w.sequence, substr(w.sequence, strpos(w.sequence, '-') + 1))
      OR s.began < s.position AND s.began < w.last_position AND w.first_position <= s.position AND (w.tenant = s.tenant) IS NOT FALSE)`

// cleanSQL reads the clock in a subquery, because a volatile function cannot bound an index scan. Local steps take
// a run beyond the checkpoint. It stays until the saga has read their events, which may start other runs.
var cleanSQL = `
WITH ` + safeSQL + `,
old AS MATERIALIZED (
  SELECT s.ctid AS at, s.key, s.run, s.began FROM {schema}.sagas s, safe
   WHERE s.saga = $1 AND s.ended_at < (SELECT coalesce($2::timestamptz, clock_timestamp()) - $3::interval)
     AND greatest(s.began, s.position) <= safe.checkpoint AND NOT ` + flow.OpenAfterEndSQL + ` AND NOT ` + neededSQL + `
   ORDER BY s.ended_at LIMIT $4 FOR UPDATE OF s SKIP LOCKED),
history AS MATERIALIZED (
  SELECT r.* FROM old CROSS JOIN LATERAL (
    SELECT x.ctid AS at, x.position FROM {schema}.saga_history x WHERE x.saga = $1 AND x.key = old.key AND x.run = old.run OFFSET 0) r),
seen AS (SELECT position FROM history UNION ALL SELECT began FROM old),` + rememberSQL + `,
lines AS (DELETE FROM {schema}.saga_history WHERE ctid = ANY (ARRAY(SELECT at FROM history))),
sent AS (
  DELETE FROM {schema}.saga_commands WHERE ctid = ANY (ARRAY(
    SELECT r.at FROM old CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.saga_commands x WHERE x.saga = $1 AND x.key = old.key AND x.run = old.run OFFSET 0) r))),
kept AS (
  DELETE FROM {schema}.saga_inputs WHERE ctid = ANY (ARRAY(
    SELECT r.at FROM old CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.key = old.key AND x.run = old.run OFFSET 0) r))),
gone AS (DELETE FROM {schema}.sagas WHERE ctid = ANY (ARRAY(SELECT at FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`

// cleanReactorSQL retains commands without a result, because a dispatcher does not execute a command that has no row.
var cleanReactorSQL = `
WITH ` + safeSQL + `,
old AS MATERIALIZED (
  SELECT c.ctid AS at, c.position AS began, c.run FROM {schema}.saga_commands c, safe
   WHERE c.saga = $1 AND c.run = 0 AND c.state <> 'sent' AND c.sent_at < (SELECT coalesce($2::timestamptz, clock_timestamp()) - $3::interval) AND c.position <= safe.checkpoint
   ORDER BY c.sent_at LIMIT $4 FOR UPDATE OF c SKIP LOCKED),
seen AS (SELECT began AS position FROM old),` + rememberSQL + `,
gone AS (DELETE FROM {schema}.saga_commands WHERE ctid = ANY (ARRAY(SELECT at FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`

// Expired is an early event that no run has taken.
type Expired struct {
	Input
	Key       string
	Unmatched bool // the key has had no run
}

// ExpireEarly removes up to limit early events, and passes each to expired. It spares those that follow an unprocessed
// event, unless that is blocked and their tenant has none that is. Of the others it spares the last kept, until the saga
// has processed the log for retention after their arrival. That excludes those with a personal key.
// Call it after [Store.Clean].
func (s Store) ExpireEarly(b *pgx.Batch, retention time.Duration, kept, limit int, expired func(Expired)) {
	b.Queue(s.sql(expireEarlySQL), s.Saga, s.Now(), retention, limit, EventsConsumer(s.Saga), kept).Query(func(rows pgx.Rows) error {
		var e Expired
		_, err := pgx.ForEachRow(rows, []any{&e.Key, &e.Kind, &e.Body, &e.Unmatched}, func() error {
			expired(e)
			return nil
		})
		return err
	})
}

// In expireEarlySQL, reach has one position for the tenants that have waiting events, and one for the others.
var expireEarlySQL = `
WITH ` + safeSQL + `,
reach AS (
  SELECT true AS waits, upto FROM safe WHERE EXISTS (SELECT FROM waiting)
  UNION ALL SELECT false, checkpoint FROM safe WHERE NOT EXISTS (SELECT FROM waiting WHERE tenant IS NULL)),
due AS MATERIALIZED (
  SELECT d.at FROM reach CROSS JOIN LATERAL (
    SELECT e.ctid AS at FROM {schema}.saga_inputs e
     WHERE e.saga = $1 AND e.run = 0 AND e.input <= reach.upto
       AND reach.waits = ((split_part(e.key, '/', 1) IN (SELECT tenant FROM waiting)) IS NOT FALSE)
       AND (e.kind = 'personal'
            OR e.arrived_at < (SELECT least(coalesce($2::timestamptz, clock_timestamp()), ` + eventlog.NextTimeSQL("reach.upto", "") + `) - $3::interval)
            OR e.input <= (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.run = 0 AND x.input <= reach.upto
                            ORDER BY x.input DESC OFFSET $6 LIMIT 1))
     ORDER BY e.input LIMIT $4 FOR UPDATE OF e SKIP LOCKED) d
   LIMIT $4)
DELETE FROM {schema}.saga_inputs i WHERE i.ctid = ANY (ARRAY(TABLE due))
RETURNING i.key, i.kind, i.body, i.kind <> 'late' AND NOT EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = i.key OFFSET 0)`
