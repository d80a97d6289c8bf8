package queue

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Wait describes a command in the queue.
type Wait struct {
	ID       uuid.UUID
	Position int64
	Cause    Cause
	// Ahead is the first command of its key, if Cause is ForEarlier.
	Ahead struct {
		ID    uuid.UUID
		Type  string
		Cause Cause
	}
}

// Locate returns the first copy of each of the commands that is in the queue.
func (t Table) Locate(ctx context.Context, db pgsql.DB, ids []string) ([]Wait, error) {
	rows, _ := db.Query(ctx, t.sql(locateSQL), ids)
	return bulk.Collect(rows, func(w *Wait) []any {
		return []any{&w.ID, &w.Position, &w.Cause, &w.Ahead.ID, &w.Ahead.Type, &w.Ahead.Cause}
	})
}

const causeColumns = `q.id, q.position, q.key, q.type, q.owner, q.line, q.due_at, q.claimed_until, q.handover_until, ` + AsideForSQL + ` AS aside_for`

var locateSQL = `
SELECT c.id, c.position, c.cause, h.id, coalesce(h.type, ''), coalesce(h.cause, '') FROM unnest($1::text[]) u(id), LATERAL (
  SELECT q.id, q.position, q.key, ` + CauseSQL + ` AS cause
    FROM (SELECT ` + causeColumns + ` FROM {schema}.queued_commands q WHERE q.id = u.id::uuid ORDER BY q.position + 0 LIMIT 1) q` + StateJoinsSQL + ` OFFSET 0) c
  LEFT JOIN LATERAL (
  SELECT q.id, q.type, ` + CauseSQL + ` AS cause FROM (` + OfKeySQL(causeColumns, "c.key") + ` LIMIT 1) q` + StateJoinsSQL + `
   WHERE c.cause = 'earlier' OFFSET 0) h ON true`

// A Selection is a part of the queue that an index lists. Its SQL selects the columns id, type, at and position of the
// first $4 commands that follow the values $1, $2 and $3 of the last three. It does not fill all of them.
type Selection string

const (
	// All has every command.
	All Selection = `SELECT q.id, $1::text AS type, $2::timestamptz AS at, q.position FROM {schema}.queued_commands q WHERE q.position > $3 ORDER BY q.position LIMIT $4`
	// Failing has the commands with failed attempts.
	Failing Selection = `SELECT q.id, $1::text AS type, q.failing_since AS at, q.position FROM {schema}.queued_commands q
 WHERE q.failing_since >= $2 AND (q.failing_since > $2 OR q.position > $3) ORDER BY q.failing_since, q.position LIMIT $4`
	// HandedOver has the commands that have begun to wait for a process with other code.
	HandedOver Selection = `SELECT q.id, q.type, q.handover_until AS at, q.position FROM {schema}.queued_commands q
 WHERE q.handover_until IS NOT NULL AND (q.type, q.handover_until, q.position) > ($1, $2, $3)
 ORDER BY q.type, q.handover_until, q.position LIMIT $4`
)

// Pause describes a paused type.
type Pause struct {
	Type  string
	Since time.Time
}

// Pauses returns the paused types, sorted.
func (t Table) Pauses(ctx context.Context, db pgsql.DB) ([]Pause, error) {
	rows, _ := db.Query(ctx, t.sql(`SELECT t.type, t.paused_at FROM {schema}.command_types t WHERE t.paused_at IS NOT NULL ORDER BY 1`))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Pause])
}
