package eventlog

import (
	"context"
	"iter"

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

// ReadPage is [Reader.Page].
func ReadPage(ctx context.Context, db pgsql.DB, schema, order, query string, args ...any) ([]eventstore.RecordedEvent, error) {
	return Reader{DB: db, Schema: schema}.Page(ctx, order, query, args...)
}

// OfTenant is [Reader.OfTenant].
func OfTenant(ctx context.Context, db pgsql.DB, schema, tenant string, after, end int64) iter.Seq2[eventstore.RecordedEvent, error] {
	return Reader{DB: db, Schema: schema}.OfTenant(ctx, tenant, after, end)
}
