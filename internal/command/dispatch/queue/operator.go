package queue

import "github.com/jackc/pgx/v5"

// Cancel marks the copies of commands, each up to a position, as cancelled. A dispatcher ends them without waiting for
// their turn, or when their running attempt has failed.
func (t Table) Cancel(b *pgx.Batch, ids []string, through []int64, into Arrivals) {
	b.Queue(t.sql(cancelSQL), ids, through).Query(into.collect)
}

const requestedSQL = `
SELECT q.position FROM unnest($1::text[], $2::bigint[]) u(id, through), LATERAL (
  SELECT q.position FROM {schema}.queued_commands q WHERE q.id = u.id::uuid AND (q.position <= u.through) IS TRUE`

// cancelSQL changes a row again if it was cancelled by a clock that is ahead of the transaction's.
const cancelSQL = `
WITH changed AS (
  UPDATE {schema}.queued_commands q SET cancelled = true, line = 4, due_at = ` + nowSQL + `, changed_at = ` + nowSQL + `
   WHERE q.position = ANY (ARRAY(` + requestedSQL + ` AND (NOT q.cancelled OR q.due_at > ` + nowSQL + `) IS TRUE OFFSET 0) q))
  RETURNING q.type, q.owner, q.line, q.due_at),` + addLanesSQL

// Hurry makes commands due that wait for a retry, and adds their IDs to hurried. It leaves out running ones.
func (t Table) Hurry(b *pgx.Batch, ids []string, through []int64, hurried *[]string) {
	b.Queue(t.sql(hurrySQL), ids, through).Query(func(rows pgx.Rows) (err error) {
		*hurried, err = pgx.AppendRows(*hurried, rows, pgx.RowTo[string])
		return err
	})
}

const hurrySQL = `
UPDATE {schema}.queued_commands q SET due_at = least(q.due_at, ` + nowSQL + `)
 WHERE q.position = ANY (ARRAY(` + requestedSQL + ` AND (q.due_at IS NOT NULL AND q.failures > 0 AND NOT q.cancelled AND NOT ` + ClaimedSQL + `) IS TRUE OFFSET 0) q))
RETURNING q.id::text`
