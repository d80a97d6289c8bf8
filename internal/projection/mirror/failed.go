package mirror

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// HistoryName returns the name under which the history of projections records an operator's actions on the mirror. No
// projection can have it.
func (r Ref) HistoryName() string { return HistoryPrefix + r.Name }

// HistoryPrefix starts every [Ref.HistoryName].
const HistoryPrefix = "mirror/"

// FailedRow is a row that has failed in a call of its own.
type FailedRow struct {
	ID, Tenant string
	// Key is the start of the row's key, as JSON. It may be personal.
	Key string
	// Rejected is set if the target has taken other rows between this one's attempts.
	Rejected bool
	// ChangedAt is the time of its oldest unsent change.
	ChangedAt time.Time
}

// FailedRows returns the first rows that [Status.Failed] counts and whose ID follows after. An empty tenant selects all.
func (r Ref) FailedRows(ctx context.Context, db pgsql.DB, tenant, after string, limit int) ([]FailedRow, error) {
	rows, _ := db.Query(ctx, r.sql(`
SELECT `+idSQL+` COLLATE "C", m.tenant, left((m.key - CASE WHEN m.tenant <> '' THEN 'tenant' ELSE '' END)::text, 500), m.state = 'rejected', m.changed_at
  FROM {schema}.mirror_marks m
 WHERE m.mirror = $1 AND m.state IN ('failed', 'rejected') AND $2 IN ('', m.tenant) AND m.tenant NOT IN `+unmirroredSQL+`
   AND `+idSQL+` COLLATE "C" > $3
 ORDER BY 1 LIMIT $4`), r.Name, tenant, after, limit)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[FailedRow])
}
