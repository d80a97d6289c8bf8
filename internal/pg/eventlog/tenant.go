package eventlog

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// Count returns the position of the last event and the number of events. It fails with an [*eventstore.HistoryError]
// unless the versions of the streams add up to that number.
func (r Reader) Count(ctx context.Context) (end, count int64, err error) {
	return r.count(ctx, "events", `{schema}.streams`, `{schema}.events`)
}

// CountTenant is [Reader.Count] for the events that [Reader.OfTenant] yields.
func (r Reader) CountTenant(ctx context.Context, tenant string) (end, count int64, err error) {
	return r.count(ctx, "events of the tenant", ofTenantSQL("*", "{schema}.streams", "true"), ofTenantSQL("position", "{schema}.events", "true"), tenant)
}

func (r Reader) count(ctx context.Context, subject, streams, events string, args ...any) (end, count int64, err error) {
	var expected int64
	err = r.queryRow(ctx, `
SELECT coalesce(max(e.position), 0), count(*), (
  SELECT coalesce(sum(s.version), 0)::bigint FROM `+streams+` s
   WHERE CASE WHEN s.closed AND {schema}.is_deleted(s.stream_id) THEN EXISTS (SELECT FROM {schema}.events WHERE stream_id = s.stream_id) ELSE true END)
  FROM `+events+` e`, args...).Scan(&end, &count, &expected)
	if err == nil && count != expected {
		err = &eventstore.HistoryError{Reason: fmt.Sprintf("the log has %d %s, but its streams have %d", count, subject, expected), Remedy: restoreRemedy}
	}
	return end, count, err
}

// ofTenantSQL is a FROM list, without its last alias, for the rows of tenant $1 in events or streams. OFFSET 0 keeps the
// plan on the index of stream IDs.
func ofTenantSQL(columns, table, condition string) string {
	return `{schema}.tenant_ranges($1) r,
       LATERAL (SELECT ` + columns + ` FROM ` + table + ` WHERE stream_id >= r.lo AND stream_id < r.hi AND ` + condition + ` OFFSET 0)`
}

// OfTenant yields a tenant's events in (after, end] in log order, without reading those of other tenants. The tenant ""
// has all events except tombstones. It holds no connection while it yields. Its last element is an
// [*eventstore.HistoryError] if a table partition in the range is missing.
func (r Reader) OfTenant(ctx context.Context, tenant string, after, end int64) iter.Seq2[eventstore.RecordedEvent, error] {
	const window, pageSize = 1 << 20, 1000 // the positions of one window are held in memory
	sql := `SELECT array_agg(e.position ORDER BY e.position) FROM ` + ofTenantSQL("position", "{schema}.events", "position > $2 AND position <= $3") + ` e`
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for from := after; from < end; from += window {
			through := min(from+window, end)
			var positions []int64
			err := r.queryRow(ctx, sql, tenant, from, through).Scan(&positions)
			for err == nil && len(positions) > 0 {
				wanted := positions[:min(len(positions), pageSize)]
				var page []eventstore.RecordedEvent
				page, err = r.At(ctx, wanted)
				last := wanted[len(wanted)-1] // a deletion may have removed them all
				for _, e := range page {
					last = e.Position.Ordinal()
					if err == nil && !yield(e, nil) {
						return
					}
				}
				positions = positions[slices.Index(wanted, last)+1:]
			}
			if err == nil {
				err = RequireHistory(ctx, r.DB, r.Schema, from, through)
			}
			if err != nil {
				yield(eventstore.RecordedEvent{}, err)
				return
			}
		}
	}
}
