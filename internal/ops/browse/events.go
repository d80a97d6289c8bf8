package browse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	defaultEvents = 50
	defaultScan   = 100_000
	maxFilter     = 50 // types, or categories
)

// EventQuery selects a page of events. Empty filters select all events.
type EventQuery struct {
	// Types holds stored names. It does not follow renames.
	Types, Categories []string
	Tenant            string
	// Since is inclusive and Until is exclusive. Imported events can have any time, so neither shortens the search.
	Since, Until time.Time
	// Before is the Earlier of the previous page, or 0 for the newest events.
	Before int64
	// Limit is at most 1,000. Default 50.
	Limit int
	// Scan is the number of positions to search. Default 100,000. With the indexes for filters, one filter by type or
	// category covers the whole log, and a combined filter covers a tenth of Scan for each type or category. The
	// search of a small tenant always covers the whole log.
	Scan int64
}

// EventPage holds the matching events of the positions From to Through, newest first.
type EventPage struct {
	Events  []Event `json:"events"`
	From    int64   `json:"from,string"`
	Through int64   `json:"through,string"`
	// Earlier is the value of Before that continues the search, or 0 at the start of the log.
	Earlier int64 `json:"earlier,string,omitempty"`
	// Partial means that the search ended before the page was full.
	Partial bool `json:"partial"`
	// Withheld means that newer events are committed, but follow an append that is still open.
	Withheld bool `json:"withheld,omitempty"`

	needsIndex bool
	missing    string // describes a missing table partition in the range
}

// Warning says which events the page could not show. It is empty if the page is complete.
func (p EventPage) Warning() string {
	var text []string
	if p.missing != "" {
		text = append(text, p.missing)
	}
	if p.Withheld {
		text = append(text, "Newer events are not listed yet, because an earlier append has not committed.")
	}
	if p.Partial {
		text = append(text, fmt.Sprintf("Only positions %d to %d were searched, so earlier events may match too.", p.From, p.Through))
	}
	if p.Partial && p.needsIndex {
		text = append(text, "To search a long log by type or category at once, run `daybook migrate --index-events`.")
	}
	return strings.Join(text, " ")
}

func (q EventQuery) validate() error {
	const v = bulk.Validator("list events")
	err := cmp.Or(
		checkTenant(q.Tenant),
		v.That(q.Limit >= 0 && q.Limit <= bulk.MaxLimit, "limit", q.Limit, "is not between 1 and 1000", "request smaller pages"),
		v.That(q.Before >= 0, "before", q.Before, "is negative", "omit it, or give the position of an event"),
		v.That(q.Scan >= 0, "scan", q.Scan, "is negative", "give the number of positions to search"),
		v.That(q.Until.IsZero() || q.Since.Before(q.Until), "until", q.Until.Format(time.RFC3339), "is not after since", "give a later time"),
		v.That(max(len(q.Types), len(q.Categories)) <= maxFilter, "filter", max(len(q.Types), len(q.Categories)), "names are too many", "give at most 50 types and 50 categories"))
	for _, name := range q.Types {
		err = cmp.Or(err, checkText("type", name))
	}
	for _, category := range q.Categories {
		err = cmp.Or(err, checkCategory(category))
	}
	return err
}

// NewestEvents reads the log backwards. It starts at the safe head, so no event can commit later within a page's range.
func (r Reader) NewestEvents(ctx context.Context, q EventQuery) (p EventPage, err error) {
	if err := q.validate(); err != nil {
		return p, err
	}
	q.Limit, q.Scan = cmp.Or(q.Limit, defaultEvents), cmp.Or(q.Scan, defaultScan)
	var safe *int64
	var indexed, hasTenants bool
	b := &pgx.Batch{}
	b.Queue(pgsql.Expand(eventlog.SafeHeadSQL, r.Schema), 0).QueryRow(func(row pgx.Row) error { return row.Scan(nil, &safe, nil, nil, nil, nil) })
	b.Queue(pgsql.Expand(eventsInfoSQL, r.Schema)).QueryRow(func(row pgx.Row) error { return row.Scan(&p.Through, &indexed, &hasTenants) })
	if err := r.DB.SendBatch(ctx, b).Close(); err != nil {
		return p, wrap("the head of the log", err)
	}
	if q.Before > 0 {
		p.Through = min(p.Through, q.Before-1)
	}
	if head := max(*cmp.Or(safe, new(int64)), 0); head < p.Through {
		p.Through, p.Withheld = head, true
	}
	column, values := "type", distinctNames(q.Types)
	if len(values) == 0 {
		column, values = categorySQL, distinctNames(q.Categories)
	}
	p.From, p.needsIndex = max(p.Through-q.Scan+1, 1), !indexed && len(values) > 0
	var listed []int64
	if q.Tenant != "" && hasTenants {
		listed, _, err = r.log().ListTenant(ctx, eventlog.TenantQuery{Tenant: q.Tenant, Through: p.Through}, eventlog.SmallTenant)
		if err != nil {
			return p, wrap("events", err)
		}
	}
	if listed != nil {
		p.From = 1
	}
	if !indexed || listed != nil {
		values = nil
	} else if len(values) > 0 {
		if p.From, err = r.indexedStart(ctx, q, column, values, p.Through); err != nil {
			return p, err
		}
	}
	sql, args := q.sql(column, values, listed, p.From, p.Through)
	events, err := r.log().Page(ctx, "position DESC", sql, args...)
	if err != nil {
		return p, wrap("events", err)
	}
	full := pagesize.Full(events, q.Limit)
	if full {
		p.From = events[len(events)-1].Position.Ordinal()
	}
	if p.From > 1 {
		p.Earlier, p.Partial = p.From, !full
	}
	p.Events = make([]Event, len(events))
	for i, e := range events {
		p.Events[i] = r.event(e)
	}
	p.missing, err = r.describeMissing(ctx, p.From, p.Through)
	if err != nil {
		return p, err
	}
	return p, r.addTags(ctx, p.Events)
}

func distinctNames(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// indexedStart returns the lowest position to search by the index on column, which bounds the rows that other filters reject.
func (r Reader) indexedStart(ctx context.Context, q EventQuery, column string, values []string, through int64) (int64, error) {
	if q.Tenant == "" && q.Since.IsZero() && q.Until.IsZero() && min(len(q.Types), len(q.Categories)) == 0 {
		return 1, nil
	}
	from, err := pgx.CollectOneRow(r.query(ctx, `
SELECT coalesce(max(e.position), 1) FROM unnest($1::text[]) v(value), LATERAL (
  SELECT position FROM {schema}.events WHERE `+indexRange(column, "1", "$2")+` OFFSET $3 LIMIT 1) e`, values, through, q.Scan/10), pgx.RowTo[int64])
	return from, wrap("events", err)
}

// indexRange selects the positions of v.value in descending order. Only the index on column has this order. With an
// equality, the planner could instead read the whole log for a rare value.
func indexRange(column, from, through string) string {
	return fmt.Sprintf(`(%[1]s, position) >= (v.value, %[2]s::bigint) AND (%[1]s, position) <= (v.value, %[3]s::bigint)
     ORDER BY %[1]s DESC, position DESC`, column, from, through)
}

// sql returns the query for a page. If values is not empty, it reads the index on column once for each. If listed
// is not nil, it reads only those positions.
func (q EventQuery) sql(column string, values []string, listed []int64, from, through int64) (string, []any) {
	var s bulk.Query
	s.Filter(true, "position BETWEEN %s::bigint AND %s::bigint", from, through)
	s.Filter(listed != nil, "position = ANY (%s::bigint[])", listed)
	s.Filter(len(q.Types) > 0 && len(values) == 0, "type = ANY (%s::text[])", q.Types)
	s.Filter(len(q.Categories) > 0 && (len(values) == 0 || column != categorySQL), categorySQL+" = ANY (%s::text[])", q.Categories)
	s.Filter(q.Tenant != "", "tenant = %s", q.Tenant)
	s.Filter(!q.Since.IsZero(), "recorded_at >= %s", q.Since)
	s.Filter(!q.Until.IsZero(), "recorded_at < %s", q.Until)
	sql, limit := `SELECT * FROM {schema}.events WHERE `+s.Residual.String(), s.Bind(" LIMIT %s", q.Limit)
	if len(values) > 0 {
		sql = s.Bind(`SELECT e.* FROM unnest(%s::text[]) v(value), LATERAL (`, values) + sql + ` AND ` + indexRange(column, "$1", "$2") + limit + `) e`
	}
	return sql + ` ORDER BY position DESC` + limit, s.Args
}

const (
	categorySQL = `split_part(stream_id, '-', 1)` // must match the index

	eventsInfoSQL = `
SELECT ` + eventlog.EndSQL + `, count(*) = 2, ` + tenantsql.HasTenantsSQL + ` FROM pg_index
 WHERE indisvalid AND indexrelid IN (to_regclass('{schema}.events_by_type'), to_regclass('{schema}.events_by_category'))`
)
