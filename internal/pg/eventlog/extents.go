package eventlog

import (
	"cmp"
	"context"
	"slices"
	"sort"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// One transaction of a projection covers an [Extent] of up to MaxExtent positions and MaxExtentBytes.
const (
	MaxExtent      = 20_000
	MaxExtentBytes = 8 * pagesize.Bytes
)

// Extent is the range of positions of one append, or of several that interleave or share a commit. A reader that stops
// at or after First, but before Last, has seen a part of an append.
type Extent struct {
	First, Last int64
	// Bytes is the size of the selected events.
	Bytes int64
}

// TooLarge reports whether e exceeds a limit.
func (e Extent) TooLarge() bool { return e.Last-e.First >= MaxExtent || e.Bytes > MaxExtentBytes }

// Extents are disjoint and in log order.
type Extents []Extent

// SplitAt returns the extent that a reader splits if it stops after a position.
func (s Extents) SplitAt(position int64) (Extent, bool) {
	i := sort.Search(len(s), func(i int) bool { return s[i].Last > position })
	if i == len(s) || s[i].First > position {
		return Extent{}, false
	}
	return s[i], true
}

// Add adds an extent that begins at or after all others. That of a commit can begin at the last position of another.
func (s *Extents) Add(e Extent) {
	if n := len(*s); n > 0 && (*s)[n-1].Last >= e.First {
		open := &(*s)[n-1]
		open.Last = max(open.Last, e.Last)
		open.Bytes += e.Bytes
	} else if e.Last > e.First {
		*s = append(*s, e)
	}
}

// Outline describes a part of the log at two levels. A reader keeps to Commits where it can, and otherwise to Appends.
type Outline struct {
	// Commits has the extents that grow because a caller's transaction has several appends. They contain those appends.
	Commits Extents
	Appends Extents
}

// NewOutline returns the outline of appends in log order. Each of commits reaches from the start of a transaction to the
// end of one of its later appends.
func NewOutline(appends, commits []Extent) (o Outline) {
	for _, e := range appends {
		o.Appends.Add(e)
	}
	if len(commits) == 0 {
		return o
	}
	all := slices.Concat(commits, appends)
	slices.SortStableFunc(all, func(a, b Extent) int { return cmp.Compare(a.First, b.First) })
	for _, e := range all {
		o.Commits.Add(e)
	}
	o.Commits = slices.DeleteFunc(o.Commits, func(e Extent) bool {
		inner, splits := o.Appends.SplitAt(e.First)
		return splits && inner.Last == e.Last
	})
	return o
}

// SplitAt returns the largest extent that a reader splits if it stops after a position. It leaves out a commit that is
// too large.
func (o Outline) SplitAt(position int64) (Extent, bool) {
	if e, splits := o.Commits.SplitAt(position); splits && !e.TooLarge() {
		return e, true
	}
	return o.Appends.SplitAt(position)
}

// The events of an append have the same transaction ID and time. Neither is enough to tell appends apart: a restore
// gives all rows one transaction, and a test's clock gives them one time. The limit keeps the plan on the index.
//
// The outer query pairs an append with its row in joined_appends, because the plan of a join would depend on statistics. A row
// has no partner if its append ends with a mapped message.
var outlineSQL = `
SELECT min(u.first), u.last, coalesce(sum(u.bytes), 0), min(u.began)
  FROM (SELECT min(e.position), max(e.position), sum(e.bytes), NULL::bigint
          FROM (SELECT e.position, e.xmin, e.recorded_at, CASE WHEN ` + upcast.SelectsSQL("$3::text[]") + ` THEN ` + pagesize.EventSize + ` END AS bytes
                  FROM {schema}.events e WHERE e.position > $1::bigint AND e.position <= $2::bigint ORDER BY e.position LIMIT $2::bigint - $1::bigint) e
         GROUP BY e.xmin, e.recorded_at
         UNION ALL
        SELECT NULL, c.last_position, NULL, greatest(c.first_position, $1::bigint + 1)
          FROM (` + LaterAppendsSQL("$1::bigint", "$2::bigint") + `) c) u(first, last, bytes, began)
 GROUP BY u.last
HAVING min(u.first) IS NULL OR sum(u.bytes) IS NOT NULL AND (min(u.first) < u.last OR sum(u.bytes) > 1024 OR min(u.began) IS NOT NULL)
 ORDER BY 1`

// Outline returns the extents of the appends with one of types, or of all if there are no types. It looks only at the
// positions in (after, through]. Bytes leaves out small events that were appended alone.
func (r Reader) Outline(ctx context.Context, after, through int64, types []string) (Outline, error) {
	var (
		appends, commits []Extent
		first, began     pgtype.Int8
		last, bytes      int64
	)
	rows := r.query(ctx, outlineSQL, after, through, pgsql.NotNull(types))
	_, err := pgx.ForEachRow(rows, []any{&first, &last, &bytes, &began}, func() error {
		if first.Valid {
			appends = append(appends, Extent{First: first.Int64, Last: last, Bytes: bytes})
		}
		if began.Valid {
			commits = append(commits, Extent{First: began.Int64, Last: last})
		}
		return nil
	})
	return NewOutline(appends, commits), err
}

// Final returns a position at or below which every append has ended; see [DrawnHeadSQL].
func (r Reader) Final(ctx context.Context) (position int64, err error) {
	err = r.queryRow(ctx, DrawnHeadSQL).Scan(&position)
	return position, err
}
