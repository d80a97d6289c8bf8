package versions

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// The owner of the table erasures is a public package, which exports nothing for Daybook's own use. Other packages ask
// here how far the erasures of the read models have come.
const (
	// PendingErasuresSQL selects the erasures and deletions that are not complete.
	PendingErasuresSQL = `SELECT subject, number, requested_at FROM {schema}.erasures WHERE completed_at IS NULL`
	// EverErasedSQL is true once an erasure or a deletion has been requested.
	EverErasedSQL = `EXISTS (SELECT FROM {schema}.erasures)`
	// EverDeletedSQL is true once the deletion of a stream or tenant has been requested.
	EverDeletedSQL = `EXISTS (SELECT FROM {schema}.erasures e WHERE ` + control.IsDeletionSQL + `
   AND NOT starts_with(e.subject, '` + control.DeletionPrefix + control.MovedTenant + `'))`
	// IsOutdatedSQL is true if erasure e has completed with other personal tags than today's, or before release 1.0. It
	// counts as pending, because the workers repeat it.
	IsOutdatedSQL = "(e.completed_at IS NOT NULL AND NOT " + control.IsDeletionSQL + " AND e.checked_tags IS DISTINCT FROM " + shapecheck.PersonalDigestSQL + ")"
	// AnyOutdatedSQL is true if there is such an erasure.
	AnyOutdatedSQL = `EXISTS (SELECT FROM {schema}.erasures e WHERE ` + IsOutdatedSQL + `)`
)

// CountErasures counts the deletions that have begun to change views, and with personal also all other erasures. It
// reports whether one of them is pending.
func CountErasures(ctx context.Context, db pgsql.DB, store string, personal bool) (count int64, pending bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT count(*), bool_or(completed_at IS NULL OR `+IsOutdatedSQL+`) IS TRUE
  FROM {schema}.erasures e WHERE $1 OR `+control.IsDeletionSQL+` AND phase <> 'consumers'`, store),
		personal).Scan(&count, &pending)
	return count, pending, err
}
