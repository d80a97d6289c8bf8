// Package losses records that a store has lost commits, until an operator accepts the loss.
//
// A loss is up to three rows of the table findings, which belong to no program. Their column wiring names the loss, and
// their kind says that it was suspected, seen or accepted. Their lists are empty, so earlier releases ignore them. The SQL
// function start_timeline records a suspected loss too.
package losses

import (
	"context"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Loss is one break in the history of a store.
type Loss struct {
	// Name is the position after which the log resumed, or the start of a new epoch's ID.
	Name string
	// Seen is set if a process has missed a commit that it had read. Otherwise the loss is only suspected.
	Seen     bool
	Accepted bool
	// At is when the loss was last recorded.
	At time.Time
}

const epochPrefix = "epoch-"

// IsEpoch reports whether an operator has declared the loss with a new epoch.
func (l Loss) IsEpoch() bool { return strings.HasPrefix(l.Name, epochPrefix) }

const insertSQL = `INSERT INTO {schema}.findings (program, wiring, kind, checked_at, list) `

// RecordSeen records a loss if the commit at a position, which a process has read in that epoch, is gone. All processes
// arrive at the same name. The store must have recorded its present timeline.
func RecordSeen(ctx context.Context, db pgsql.DB, schema string, epoch uuid.UUID, position int64) error {
	_, err := db.Exec(ctx, pgsql.Expand(insertSQL+`
SELECT '', coalesce((SELECT min(upper(r)) - 1 FROM unnest(s.skipped) r WHERE upper(r) > $2::bigint), {schema}.log_end(0))::text,
       'loss seen', clock_timestamp(), '[]'
  FROM {schema}.store s
 WHERE s.singleton AND s.epoch = $1::text::uuid
   AND ({schema}.position_lost($2::bigint) OR {schema}.log_end(0) < $2::bigint AND NOT {schema}.position_deleted($2::bigint))
    ON CONFLICT DO NOTHING`, schema), epoch.String(), position)
	return err
}

// RecordNewEpoch records a suspected loss for the epoch that an operator has just given the store.
func RecordNewEpoch(ctx context.Context, db pgsql.DB, schema string) error {
	_, err := db.Exec(ctx, pgsql.Expand(insertSQL+`
SELECT '', '`+epochPrefix+`' || left(s.epoch::text, 8), 'loss suspected', clock_timestamp(), '[]' FROM {schema}.store s WHERE s.singleton
    ON CONFLICT DO NOTHING`, schema))
	return err
}

// OpenEpoch returns when an operator last gave the store a new epoch, or the zero time if all such losses are accepted.
func OpenEpoch(ctx context.Context, db pgsql.DB, schema string) (at time.Time, _ error) {
	all, err := List(ctx, db, schema)
	for _, loss := range all {
		if !loss.Accepted && loss.IsEpoch() {
			at = loss.At
		}
	}
	return at, err
}

// Accept accepts what is known of a loss, and reports whether there is one of that name. A suspected loss is open again
// if a process sees it later.
func Accept(ctx context.Context, db pgsql.DB, schema, name string) (found bool, err error) {
	tag, err := db.Exec(ctx, pgsql.Expand(insertSQL+`
SELECT '', wiring, 'loss accepted', max(checked_at), '[]' FROM {schema}.findings
 WHERE program = '' AND wiring = $1 AND kind IN ('loss suspected', 'loss seen') GROUP BY wiring
    ON CONFLICT (program, wiring, kind) DO UPDATE SET checked_at = excluded.checked_at`, schema), name)
	return tag.RowsAffected() > 0, err
}

// List returns all losses, the oldest first.
func List(ctx context.Context, db pgsql.DB, schema string) ([]Loss, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT wiring, bool_or(kind = 'loss seen'), coalesce(max(checked_at) FILTER (WHERE kind = 'loss accepted') = max(checked_at), false), max(checked_at)
  FROM {schema}.findings WHERE program = '' AND kind IN ('loss suspected', 'loss seen', 'loss accepted') GROUP BY wiring ORDER BY 4, 1`, schema))
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Loss])
}
