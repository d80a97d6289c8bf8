package eventlog

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Selection is a set of streams whose events can be read without those of other streams.
type Selection struct {
	values []string
	// streams is a FROM list that ends with the positions e of the events, for the values $1. OFFSET 0 keeps its plan on
	// the index of stream IDs.
	streams string
	// value is the expression of an event e that equals one of the values.
	value string
}

// Named selects the streams with these stored names, such as "order-acme/7".
func Named(streams []string) Selection {
	return selection(streams, "", "e.stream_id = v", "e.stream_id")
}

// WithIDs selects the streams of all categories that have these stored IDs, such as "acme/7".
func WithIDs(ids []string) Selection {
	return selection(ids, CategoriesSQL("true")+" c,", "e.stream_id = c.name || '-' || v", "substr(e.stream_id, strpos(e.stream_id, '-') + 1)")
}

// OfTenants selects all streams of the tenants.
func OfTenants(tenants []string) Selection {
	return selection(tenants, "{schema}.tenant_ranges(v) r,", "e.stream_id >= r.lo AND e.stream_id < r.hi", "{schema}.tenant_of(e.stream_id)")
}

func selection(values []string, join, condition, value string) Selection {
	return Selection{
		values:  slices.Compact(slices.Sorted(slices.Values(values))),
		streams: `unnest($1::text[]) v, ` + join + ` LATERAL (SELECT e.position FROM {schema}.events e WHERE ` + condition + ` OFFSET 0) e`,
		value:   value,
	}
}

// maxRecent is the longest range that [Reader.ScanSelected] scans. That is cheaper than to list long streams again for a
// few new events.
const maxRecent = 10_000

// ScanSelected yields all pages of q, restricted to the streams of s. It holds no connection while it yields. Every
// append up to q.Through must have ended, or be irrelevant to the caller.
func (r Reader) ScanSelected(ctx context.Context, s Selection, q Query) iter.Seq2[protocol.Page, error] {
	return func(yield func(protocol.Page, error) bool) {
		var listed []int64 // the selected positions in (q.After, listedThrough]
		var listedThrough int64
		for q.After < q.Through {
			page := protocol.Page{Through: eventstore.PositionAt(q.After)}
			var err error
			switch {
			case len(listed) > 0:
				wanted := listed[:min(len(listed), q.Limit)]
				next := q.and("e.position = ANY ($%d::bigint[])", wanted)
				next.Through = wanted[len(wanted)-1]
				page, err = r.Scan(ctx, next)
			case q.After < listedThrough:
				page.Through = eventstore.PositionAt(listedThrough)
			case q.After > 0 && q.Through-q.After <= maxRecent:
				page, err = r.Scan(ctx, q.and(s.value+" = ANY ($%d::text[])", s.values))
			default:
				listed, listedThrough, err = r.list(ctx, s, q.After, q.Through)
			}
			if !yield(page, err) || err != nil {
				return
			}
			q.After = page.Through.Ordinal()
			passed, _ := slices.BinarySearch(listed, q.After+1)
			listed = listed[passed:]
		}
	}
}

// and adds a condition to q. The verb %d stands for the number of its parameter.
func (q Query) and(condition string, arg any) Query {
	q.Args = append(slices.Clone(q.Args), arg)
	condition = fmt.Sprintf(condition, len(q.Args))
	if q.Where != "" {
		condition += " AND (" + q.Where + ")"
	}
	q.Where = condition
	return q
}

// list returns the first positions of s in (after, through], and the position up to which they are complete.
func (r Reader) list(ctx context.Context, s Selection, after, through int64) (positions []int64, complete int64, err error) {
	b := &pgx.Batch{}
	b.Queue("SELECT " + pgsql.IndexScansSQL)
	sql := `SELECT ARRAY(SELECT e.position FROM ` + s.streams + ` WHERE e.position > $2 AND e.position <= $3 ORDER BY 1 LIMIT $4)`
	b.Queue(pgsql.Expand(sql, r.Schema), s.values, after, through, maxListed).QueryRow(func(row pgx.Row) error { return row.Scan(&positions) })
	b.Queue(pgsql.Expand(RequireHistorySQL, r.Schema), after, through)
	if err := r.DB.SendBatch(ctx, b).Close(); err != nil {
		return nil, 0, ExplainMissing(err)
	}
	if len(positions) == maxListed {
		through = positions[len(positions)-1]
	}
	return positions, through, nil
}
