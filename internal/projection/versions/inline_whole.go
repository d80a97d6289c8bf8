package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// An append queues its events in its own transaction or savepoint, so their rows have its ID. So has its row in joined_appends.
var queuedAppendsSQL = `
SELECT min(q.position), max(q.position), min(q.began)
  FROM ((SELECT position, NULL::bigint, xmin FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 AND position <= $3 ORDER BY position)
         UNION ALL
        SELECT NULL, c.first_position, c.xmin FROM (` + eventlog.LaterAppendsSQL("$4", "$3") + `) c) q(position, began, xid)
 GROUP BY q.xid HAVING count(q.position) > 0 ORDER BY 1`

const claimRestSQL = `
SELECT ARRAY(SELECT position FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 AND position <= $3 ORDER BY position FOR UPDATE)`

// Full reports whether more events may be queued than c has claimed.
func (c *InlineClaim) Full() bool { return len(c.Positions) > 0 && len(c.Positions) >= c.limit }

// Complete extends a full claim to the end of its last append or commit. It reports false if that is too large.
func (c *InlineClaim) Complete(ctx context.Context, tx pgx.Tx, ref registry.Ref) (whole bool, _ error) {
	for c.Full() { // until no append has committed between the two statements
		last := slices.Max(c.Positions)
		var (
			appends, commits []eventlog.Extent
			e                eventlog.Extent
			began            pgtype.Int8
		)
		rows, _ := tx.Query(ctx, pgsql.Expand(queuedAppendsSQL, ref.Store), ref.Name, ref.Version, last+eventlog.MaxExtent, slices.Min(c.Positions))
		_, err := pgx.ForEachRow(rows, []any{&e.First, &e.Last, &began}, func() error {
			appends = append(appends, e)
			if began.Valid {
				commits = append(commits, eventlog.Extent{First: began.Int64, Last: e.Last})
			}
			return nil
		})
		outline := eventlog.NewOutline(appends, commits)
		open, splits := outline.SplitAt(last)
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
