package eventlog

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pgsql"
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

// No index has a tenant's events in log order. A read can scan the log, at a cost per position, or list the tenant's
// positions from the index of stream IDs, at a cost per event of the tenant's whole history. It scans until the skipped
// positions have cost as much as the list would. A small tenant then never pays for the log, and a large one that reads
// page by page does not pay for its history each time.
const (
	// SmallTenant is the number of events up to which a tenant's positions are always worth listing.
	SmallTenant = 2048
	// maxListed bounds the memory of a list.
	maxListed = 1 << 20
	// scannedPerListed is the number of scanned positions that cost as much as one listed event.
	scannedPerListed = 16
	// minSpan and maxSpan bound the positions that one statement scans.
	minSpan    = 512
	maxSpan    = 200_000
	tenantPage = 2000
)

// OfTenant yields a tenant's events in (after, end] in log order. Its cost follows the size of the tenant, not that of
// the log. The tenant "" has all events except tombstones. It holds no connection while it yields. Its last element is
// an [*eventstore.HistoryError] if a table partition in the range is missing.
func (r Reader) OfTenant(ctx context.Context, tenant string, after, end int64) iter.Seq2[eventstore.RecordedEvent, error] {
	return r.Matching(ctx, TenantQuery{Tenant: tenant, After: after, Through: end})
}

// TenantQuery selects the events of a tenant in (After, Through] that match a filter.
type TenantQuery struct {
	Tenant         string
	After, Through int64
	Filter         eventstore.Filter
}

// inCategoriesSQL is the condition that the event e has one of the categories $2, unless there are none.
const inCategoriesSQL = `(cardinality($2::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($2::text[]))`

// Matching is [Reader.OfTenant] with a filter.
func (r Reader) Matching(ctx context.Context, q TenantQuery) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		c := tenantCursor{reader: r, rest: q, span: minSpan, listAt: 1}
		for left := cmp.Or(q.Filter.Limit, math.MaxInt); left > 0 && c.rest.After < c.rest.Through; {
			events, err := c.next(ctx, min(left, tenantPage))
			if err != nil {
				yield(eventstore.RecordedEvent{}, err)
				return
			}
			for _, e := range events {
				if !yield(e, nil) {
					return
				}
			}
			left -= len(events)
		}
	}
}

// tenantCursor is the progress of one call of [Reader.Matching].
type tenantCursor struct {
	reader  Reader
	rest    TenantQuery // the part that has not been read
	span    int64       // the positions that the next scan covers
	skipped int64       // the scanned positions, less those that the events found have paid for
	listAt  int64       // the value of skipped from which a list may be cheaper
	listed  []int64     // the positions of rest, or nil while the cursor scans
}

// next returns the next page, which may be empty.
func (c *tenantCursor) next(ctx context.Context, limit int) ([]eventstore.RecordedEvent, error) {
	if c.listed == nil && c.skipped >= c.listAt {
		most := min(max(c.skipped/scannedPerListed, SmallTenant), maxListed)
		listed, size, err := c.reader.ListTenant(ctx, c.rest, most)
		if err != nil {
			return nil, err
		}
		c.listed = listed
		c.listAt = max(2*c.skipped, size*scannedPerListed)
	}
	if c.listed != nil {
		return c.fetch(ctx, limit)
	}
	return c.scan(ctx, limit)
}

func (c *tenantCursor) scan(ctx context.Context, limit int) ([]eventstore.RecordedEvent, error) {
	q := &c.rest
	page, err := c.reader.Scan(ctx, Query{
		After: q.After, Through: q.After + min(c.span, q.Through-q.After), Types: q.Filter.Types, Limit: limit,
		Where: `CASE $1::text WHEN '' THEN split_part(e.stream_id, '-', 1) <> '` + control.TombstoneCategory + `'
       ELSE strpos(e.stream_id, '-' || $1 || '/') = strpos(e.stream_id, '-') END AND ` + inCategoriesSQL,
		Args: []any{q.Tenant, pgsql.NotNull(q.Filter.Categories)},
	})
	if err != nil {
		return nil, err
	}
	covered := page.Through.Ordinal() - q.After
	q.After += covered
	c.span = min(max(2*covered, minSpan), maxSpan)
	c.skipped += max(covered-int64(len(page.Events))*scannedPerListed, 0)
	return page.Events, nil
}

func (c *tenantCursor) fetch(ctx context.Context, limit int) (events []eventstore.RecordedEvent, err error) {
	through := c.rest.Through
	if wanted := c.listed[:min(len(c.listed), limit)]; len(wanted) > 0 {
		events, err = c.reader.At(ctx, wanted)
		if err != nil {
			return nil, err
		}
		through = wanted[len(wanted)-1] // a deletion may have removed them all
		if len(events) > 0 {
			through = events[len(events)-1].Position.Ordinal()
		}
		c.listed = c.listed[slices.Index(wanted, through)+1:]
	}
	err = RequireHistory(ctx, c.reader.DB, c.reader.Schema, c.rest.After, through)
	c.rest.After = through
	return events, err
}

// listTenantSQL takes the size of the tenant from its streams, which are fewer than its events.
var listTenantSQL = `
SELECT size, CASE WHEN size <= $6 THEN ARRAY(SELECT e.position FROM ` + ofTenantSQL("e.position", "{schema}.events e",
	"e.position > $4 AND e.position <= $5 AND "+upcast.SelectsSQL("$3::text[]")+" AND "+inCategoriesSQL) + ` e ORDER BY 1) END
  FROM (SELECT coalesce(sum(greatest(version, 1)), 0)::bigint AS size FROM (
    SELECT s.version FROM {schema}.tenant_ranges($1) r, LATERAL (
      SELECT version FROM {schema}.streams WHERE stream_id >= r.lo AND stream_id < r.hi ORDER BY stream_id LIMIT $6::bigint + 1) s
     LIMIT $6::bigint + 1) s) t`

// ListTenant returns the positions that q selects, in log order and regardless of its filter's limit. If the tenant has
// more than most events in the whole log, positions is nil, and size is a lower bound of their number. The caller checks
// for missing history.
func (r Reader) ListTenant(ctx context.Context, q TenantQuery, most int64) (positions []int64, size int64, err error) {
	b := &pgx.Batch{}
	b.Queue("SELECT " + pgsql.NoJITSQL) // the estimate grows with the log
	b.Queue(pgsql.Expand(listTenantSQL, r.Schema), q.Tenant, pgsql.NotNull(q.Filter.Categories), pgsql.NotNull(q.Filter.Types), q.After, q.Through, most).
		QueryRow(func(row pgx.Row) error { return row.Scan(&size, &positions) })
	err = r.DB.SendBatch(ctx, b).Close()
	return positions, size, err
}
