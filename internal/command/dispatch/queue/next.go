package queue

import (
	"time"

	"github.com/jackc/pgx/v5"
)

// Next describes the command that can start first. It is for tests and tools that wait for an idle store.
type Next struct {
	// Type is empty if no command waits.
	Type string
	// At is when the command can start, by the transaction's Clock. Due is set if that time has come, if it runs, or if
	// its wait does not count.
	At  time.Time
	Due bool
}

// ReadNext fills into. Unless policy is empty, only the waits of failed commands with that header count. ReadNext reads
// the first command of each key, and stops at one that is due.
func (t Table) ReadNext(b *pgx.Batch, policy string, into *Next) {
	b.Queue(t.sql(nextSQL), []byte(policy)).Query(func(rows pgx.Rows) error {
		_, err := pgx.ForEachRow(rows, []any{&into.Type, &into.At, &into.Due}, func() error { return nil })
		return err
	})
}

const nextSQL = `
WITH heads AS MATERIALIZED (
  SELECT h.*, h.claimed OR NOT h.counts OR h.at <= ` + nowSQL + ` AS due FROM (
    SELECT q.type, ` + ClaimedSQL + ` AS claimed, $1::bytea = '' OR q.failures > 0 AND position($1::bytea IN q.headers) > 0 AS counts,
           greatest(q.due_at, (SELECT CASE WHEN q.line = 4 THEN NULL WHEN l.probe_at IS NOT NULL THEN l.probe_at WHEN q.line = 3 THEN l.retries_at END
                                 FROM {schema}.command_lanes l WHERE l.type = q.type AND l.owner = q.owner)) AS at
      FROM {schema}.queued_commands q WHERE q.due_at IS NOT NULL OFFSET 0) h)
(SELECT h.type, h.at, true FROM heads h WHERE h.due LIMIT 1)
UNION ALL
(SELECT h.type, h.at, false FROM heads h WHERE NOT EXISTS (SELECT FROM heads WHERE due) ORDER BY h.at LIMIT 1)`
