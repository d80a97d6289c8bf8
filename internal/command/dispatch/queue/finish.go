package queue

import "github.com/jackc/pgx/v5"

// Removal is a claimed command that has finished.
type Removal struct {
	Position int64
	// Hung applies to the next command of the key.
	Hung Hung
}

// Remove removes finished commands that a dispatcher has claimed, and makes the next command of each key due.
func (t Table) Remove(b *pgx.Batch, by Claimant, finished []Removal, into Arrivals) {
	var positions, hungThrough, hungLeft []int64
	for _, f := range finished {
		positions = append(positions, f.Position)
		hungThrough = append(hungThrough, f.Hung.Through)
		hungLeft = append(hungLeft, f.Hung.Left.Microseconds())
	}
	b.Queue(t.sql(removeSQL), by.ID.String(), positions, hungThrough, hungLeft).Query(into.collect)
}

// removeSQL still sees the rows that it deletes, so it skips their positions.
var removeSQL = `
WITH gone AS (
  DELETE FROM {schema}.queued_commands q WHERE q.position = ANY ($2::bigint[]) AND q.claim = $1::uuid RETURNING q.key, q.position, q.behind),
keys AS MATERIALIZED (
  SELECT g.key, min(g.position) FILTER (WHERE NOT g.behind) AS first, array_agg(g.position) AS positions,
         array_position($2::bigint[], max(g.position)) AS last FROM gone g GROUP BY g.key),
next AS MATERIALIZED (
  SELECT q.position, ($3::bigint[])[k.last] AS hung_through, ($4::bigint[])[k.last] AS time_left FROM keys k, LATERAL (
    SELECT q.position FROM {schema}.queued_commands q WHERE q.position <> ALL (k.positions) AND ` + afterSQL("k.key", "k.first") + ` LIMIT 1) q
   WHERE k.first IS NOT NULL),
changed AS (
  UPDATE {schema}.queued_commands q SET behind = false, due_at = coalesce(q.due_at, ` + nowSQL + `), changed_at = ` + nowSQL + `,
         line = CASE WHEN q.deadline < now() AND q.due_at IS NULL THEN 4 ELSE q.line END,
         hung_through = CASE WHEN q.position <= n.hung_through THEN n.hung_through ELSE 0 END, time_left = ` + intervalSQL("n.time_left") + `
    FROM next n WHERE q.position = n.position AND q.position = ANY (ARRAY(SELECT position FROM next))
  RETURNING q.type, q.owner, q.line, q.due_at),` + addLanesSQL

// Release is a claimed command that has to wait again.
type Release struct {
	State
	// Tried is set if the command has had a worker. Otherwise it keeps its place.
	Tried bool
}

// Release gives up claims. A command that was moved to the line Check meanwhile stays there. Call it after
// [Table.Remove]. A command that has not started keeps the [Hung] that Remove has given it.
func (t Table) Release(b *pgx.Batch, by Claimant, commands []Release, into Arrivals) {
	var s states
	var tried []bool
	for _, c := range commands {
		s.add(c.State)
		tried = append(tried, c.Tried)
	}
	b.Queue(t.sql(releaseSQL), s.args(tried, by.ID.String())...).Query(into.collect)
}

var releaseSQL = `
WITH changed AS (
  UPDATE {schema}.queued_commands q
     SET claim = NULL, claimed_until = NULL, changed_at = ` + nowSQL + `,
         line = CASE WHEN 4 IN (q.line, u.line) THEN 4 WHEN u.tried THEN u.line ELSE q.line END,
         due_at = CASE WHEN NOT u.tried AND (q.due_at IS NULL OR u.line <> 4) THEN q.due_at
                       WHEN q.line = 4 THEN ` + nowSQL + ` ELSE ` + nowSQL + ` + ` + intervalSQL("u.delay") + ` END,
         failures = u.failures, failing_since = CASE WHEN u.failures > 0 THEN ` + nowSQL + ` - ` + intervalSQL("u.failing") + ` END,
         spent = ` + intervalSQL("u.spent") + `, used_up = u.used_up,
         hung_through = CASE WHEN u.tried OR u.hung_through <> 0 THEN u.hung_through ELSE q.hung_through END,
         time_left = CASE WHEN u.tried OR u.hung_through <> 0 THEN ` + intervalSQL("u.time_left") + ` ELSE q.time_left END,
         handover_until = CASE WHEN u.tried THEN u.handover_until ELSE q.handover_until END,
         aside_for = CASE WHEN u.tried THEN nullif(u.aside_for, 0) ELSE q.aside_for END,
         declined = CASE WHEN u.declined THEN array_remove(q.declined, $15::uuid) || $15::uuid WHEN u.tried AND u.handover_until IS NULL THEN '{}' ELSE q.declined END
    FROM unnest(` + statesSQL + `, $14::boolean[]) u(` + stateColumns + `, tried)
   WHERE q.position = u.position AND q.position = ANY ($1::bigint[]) AND q.claim = $15::uuid
  RETURNING q.type, q.owner, q.line, q.due_at),` + addLanesSQL
