package shapecheck

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// OutsideSnapshotsSQL lists the categories for which [MarkOutsideSnapshots] was called. The column since has the time of
// the first call, and personal is true if any call has said so.
const OutsideSnapshotsSQL = `
SELECT substr(scope, length('outside snapshots ') + 1) AS category,
       (record->>'since')::timestamptz AS since, (record->>'personal')::boolean AS personal
  FROM {schema}.shapes WHERE scope LIKE 'outside snapshots %'`

// MarkOutsideSnapshots records that a program keeps snapshots of a category in a place that no App cleans.
func MarkOutsideSnapshots(ctx context.Context, db pgsql.DB, schema, category string, personal bool) error {
	_, err := pgsql.ReadCommitted(db).Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record)
VALUES ('outside snapshots ' || $1, 1, jsonb_build_object('since', now(), 'personal', $2::boolean))
    ON CONFLICT (scope) DO UPDATE SET record = s.record || '{"personal": true}' WHERE $2 AND NOT s.record @> '{"personal": true}'`, schema),
		category, personal)
	return err
}
