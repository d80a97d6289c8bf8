package store

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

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

// safeSQL finds the position up to which no event is unprocessed or blocked. Rows of later events must stay, to detect
// duplicates.
var safeSQL = `SELECT least(` + registry.CheckpointSQL("$5", "1") + `, ` + parking.FirstBlockedSQL("$5", "1") + ` - 1) AS upto`

// cleanSQL reads the clock in a subquery, because a volatile function cannot bound an index scan.
var cleanSQL = `
WITH safe AS MATERIALIZED (` + safeSQL + `),
old AS MATERIALIZED (
  SELECT s.ctid AS at, s.key, s.run, s.began FROM {schema}.sagas s, safe
   WHERE s.saga = $1 AND s.ended_at < (SELECT coalesce($2::timestamptz, clock_timestamp()) - $3::interval) AND s.began <= safe.upto
     AND NOT ` + flow.OpenAfterEndSQL + `
   ORDER BY s.ended_at LIMIT $4 FOR UPDATE OF s SKIP LOCKED),
known AS (
  UPDATE {schema}.saga_names n SET cleaned = greatest(n.cleaned, (SELECT max(began) FROM old)), runs = greatest(n.runs, (SELECT max(run) FROM old))
   WHERE n.saga = $1 AND EXISTS (SELECT FROM old)),
lines AS (
  DELETE FROM {schema}.saga_history WHERE ctid = ANY (ARRAY(
    SELECT r.at FROM old CROSS JOIN LATERAL (SELECT x.ctid AS at FROM {schema}.saga_history x WHERE x.saga = $1 AND x.key = old.key AND x.run = old.run OFFSET 0) r))),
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
WITH safe AS MATERIALIZED (` + safeSQL + `),
old AS MATERIALIZED (
  SELECT c.ctid AS at, c.position FROM {schema}.saga_commands c, safe
   WHERE c.saga = $1 AND c.run = 0 AND c.state <> 'sent' AND c.sent_at < (SELECT coalesce($2::timestamptz, clock_timestamp()) - $3::interval) AND c.position <= safe.upto
   ORDER BY c.sent_at LIMIT $4 FOR UPDATE OF c SKIP LOCKED),
known AS (
  UPDATE {schema}.saga_names n SET cleaned = greatest(n.cleaned, (SELECT max(position) FROM old))
   WHERE n.saga = $1 AND EXISTS (SELECT FROM old)),
gone AS (DELETE FROM {schema}.saga_commands WHERE ctid = ANY (ARRAY(SELECT at FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`

// Expired is an early event that no run has taken.
type Expired struct {
	Input
	Key       string
	Unmatched bool // the key has had no run
}

// ExpireEarly removes up to limit early events, and passes each to expired. It spares those that follow an unprocessed
// event. Of the others it spares the last kept, until the saga has processed the log for retention after their arrival.
// That excludes those with a personal key. Call it after [Store.Clean].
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

var expireEarlySQL = `
WITH safe AS MATERIALIZED (` + safeSQL + `),
due AS MATERIALIZED (
  SELECT e.ctid AS at FROM {schema}.saga_inputs e
   WHERE e.saga = $1 AND e.run = 0 AND e.input <= (SELECT upto FROM safe)
     AND (e.kind = 'personal'
          OR e.arrived_at < (SELECT least(coalesce($2::timestamptz, clock_timestamp()), ` + eventlog.NextTimeSQL("safe.upto", "") + `) - $3::interval FROM safe)
          OR e.input <= (SELECT x.input FROM {schema}.saga_inputs x WHERE x.saga = $1 AND x.run = 0 AND x.input <= (SELECT upto FROM safe)
                          ORDER BY x.input DESC OFFSET $6 LIMIT 1))
   ORDER BY e.input LIMIT $4 FOR UPDATE OF e SKIP LOCKED)
DELETE FROM {schema}.saga_inputs i WHERE i.ctid = ANY (ARRAY(TABLE due))
RETURNING i.key, i.kind, i.body, i.kind <> 'late' AND NOT EXISTS (SELECT FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = i.key OFFSET 0)`
