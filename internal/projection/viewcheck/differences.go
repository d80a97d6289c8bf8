package viewcheck

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Differing is a version of a view in which a stored verification has found wrong rows.
type Differing struct {
	Consumer string
	Version  int
	Rows     int
}

// ListDiffering returns the views whose latest stored verification has found differences, unless an operator has since
// asked to replace rows. Like [ListPending], it finds none on an older schema, or for a role that may not read them.
func ListDiffering(ctx context.Context, db pgsql.DB, store string) ([]Differing, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT c.consumer, c.version, (c.report ->> 'Different')::bigint
  FROM {schema}.projection_checks c JOIN {schema}.projection_actions a ON a.id = c.id
 WHERE a.action = 'verify' AND (c.report ->> 'Different')::bigint > 0 AND NOT EXISTS (
   SELECT FROM {schema}.projection_actions later LEFT JOIN {schema}.projection_checks k ON k.id = later.id
    WHERE later.consumer = a.consumer AND later.at > a.at
      AND (later.action IN ('rebuild', 'repair', 'switch', 'rollback') OR later.action = 'verify' AND k.report IS NOT NULL))`, store))
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Differing])
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return nil, nil
	}
	return all, err
}
