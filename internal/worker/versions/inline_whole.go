package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// An append queues its events in its own transaction, so their rows have its ID.
const (
	queuedAppendsSQL = `
SELECT min(q.position), max(q.position)
  FROM (SELECT position, xmin FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 AND position <= $3 ORDER BY position) q
 GROUP BY q.xmin ORDER BY 1`

	claimRestSQL = `
SELECT ARRAY(SELECT position FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 AND position <= $3 ORDER BY position FOR UPDATE)`
)

// Full reports whether more events may be queued than c has claimed.
func (c *InlineClaim) Full() bool { return len(c.Positions) > 0 && len(c.Positions) >= c.limit }

// Complete extends a full claim to the end of its last append. It reports false if that is too large.
func (c *InlineClaim) Complete(ctx context.Context, tx pgx.Tx, ref registry.Ref) (whole bool, _ error) {
	for c.Full() { // until no append has committed between the two statements
		last := slices.Max(c.Positions)
		var (
			extents eventlog.Extents
			e       eventlog.Extent
		)
		rows, _ := tx.Query(ctx, pgsql.Expand(queuedAppendsSQL, ref.Store), ref.Name, ref.Version, last+eventlog.MaxExtent)
		_, err := pgx.ForEachRow(rows, []any{&e.First, &e.Last}, func() error {
			extents.Add(e)
			return nil
		})
		open, splits := extents.SplitAt(last)
		if err != nil || !splits || open.TooLarge() {
			return !splits, err
		}
		err = tx.QueryRow(ctx, pgsql.Expand(claimRestSQL, ref.Store), ref.Name, ref.Version, open.Last).Scan(&c.Positions)
		if err != nil {
			return false, err
		}
	}
	return true, nil
}
