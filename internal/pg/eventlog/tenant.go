package eventlog

import (
	"context"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// TenantCountSQL selects the last position of tenant $1, the number of its events, and the number that its streams
// should have. OFFSET 0 keeps the plan on the indexes of stream IDs.
const TenantCountSQL = `
SELECT coalesce(max(e.position), 0), count(*), (
  SELECT coalesce(sum(s.version), 0)::bigint FROM {schema}.tenant_ranges($1) r,
         LATERAL (SELECT * FROM {schema}.streams WHERE stream_id >= r.lo AND stream_id < r.hi OFFSET 0) s
   WHERE CASE WHEN s.closed AND {schema}.is_deleted(s.stream_id) THEN EXISTS (SELECT FROM {schema}.events WHERE stream_id = s.stream_id) ELSE true END)
  FROM {schema}.tenant_ranges($1) r, LATERAL (SELECT position FROM {schema}.events WHERE stream_id >= r.lo AND stream_id < r.hi OFFSET 0) e`

const tenantPositionsSQL = `
SELECT array_agg(e.position ORDER BY e.position) FROM {schema}.tenant_ranges($1) r,
       LATERAL (SELECT position FROM {schema}.events WHERE stream_id >= r.lo AND stream_id < r.hi AND position > $2 AND position <= $3 OFFSET 0) e`

// OfTenant yields a tenant's events in (after, end] in log order, without reading those of other tenants. The tenant ""
// has all events except tombstones. It holds no connection while it yields.
func OfTenant(ctx context.Context, db pgsql.DB, schema, tenant string, after, end int64) iter.Seq2[eventstore.RecordedEvent, error] {
	const window, pageSize = 1 << 20, 1000 // the positions of one window are held in memory
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for from := after; from < end; from += window {
			var positions []int64
			err := db.QueryRow(ctx, pgsql.Expand(tenantPositionsSQL, schema), tenant, from, min(from+window, end)).Scan(&positions)
			for err == nil && len(positions) > 0 {
				wanted := positions[:min(len(positions), pageSize)]
				var page []eventstore.RecordedEvent
				page, err = ReadPage(ctx, db, schema, "position", `SELECT * FROM {schema}.events WHERE position = ANY ($1::bigint[]) ORDER BY position`, wanted)
				last := wanted[len(wanted)-1] // a deletion may have removed them all
				for _, e := range page {
					if last = e.Position.Ordinal(); err == nil && !yield(e, nil) {
						return
					}
				}
				positions = positions[slices.Index(wanted, last)+1:]
			}
			if err != nil {
				yield(eventstore.RecordedEvent{}, err)
				return
			}
		}
	}
}
