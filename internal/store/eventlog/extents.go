package eventlog

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// A reader looks MaxExtent positions ahead for the rest of an append. An inline view folds a queued [Extent] of up to
// MaxExtent positions and MaxExtentBytes at once.
const (
	MaxExtent      = 20_000
	MaxExtentBytes = 8 * pagesize.Bytes
)

// Extent is the range of positions of one append, or of several that interleave or share a commit. A reader that stops
// at or after First, but before Last, has seen a part of an append.
type Extent struct{ First, Last int64 }

// TooLarge reports whether e exceeds [MaxExtent].
func (e Extent) TooLarge() bool { return e.Last-e.First >= MaxExtent }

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

// Around returns the extent that has a position.
func (s Extents) Around(position int64) (Extent, bool) {
	if e, found := s.SplitAt(position); found {
		return e, true
	}
	return s.SplitAt(position - 1)
}

// Add adds an extent that begins at or after all others. That of a commit can begin at the last position of another.
func (s *Extents) Add(e Extent) {
	if n := len(*s); n > 0 && (*s)[n-1].Last >= e.First {
		open := &(*s)[n-1]
		open.Last = max(open.Last, e.Last)
	} else if e.Last > e.First {
		*s = append(*s, e)
	}
}

// Outline describes a part of the log at two levels.
type Outline struct {
	// Commits has the extents that grow because a caller's transaction has several appends. They contain those appends.
	Commits Extents
	Appends Extents
	// Joined has the ranges of all transactions with several appends, also of those that lie within another's append.
	Joined Extents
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
	byFirst := func(a, b Extent) int { return cmp.Compare(a.First, b.First) }
	for _, e := range slices.SortedFunc(slices.Values(commits), byFirst) {
		o.Joined.Add(e)
	}
	all := slices.Concat(commits, appends)
	slices.SortStableFunc(all, byFirst)
	for _, e := range all {
		o.Commits.Add(e)
	}
	o.Commits = slices.DeleteFunc(o.Commits, func(e Extent) bool {
		inner, splits := o.Appends.SplitAt(e.First)
		return splits && inner.Last == e.Last
	})
	return o
}

// SplitAt returns the largest extent that a reader splits if it stops after a position.
func (o Outline) SplitAt(position int64) (Extent, bool) {
	if e, splits := o.Commits.SplitAt(position); splits {
		return e, true
	}
	return o.Appends.SplitAt(position)
}

// Around returns the largest extent that has a position. That may be only the position itself.
func (o Outline) Around(position int64) Extent {
	for _, level := range []Extents{o.Commits, o.Appends} {
		if e, found := level.Around(position); found {
			return e
		}
	}
	return Extent{position, position}
}

// The events of an append have the same transaction ID and time. Neither is enough to tell appends apart: a restore
// gives all rows one transaction, and a test's clock gives them one time. The limit keeps the plan on the index.
//
// The outer query pairs an append with its row in joined_appends, because the plan of a join would depend on statistics. A row
// has no partner if its append ends with a mapped message, or lies beyond the range. The last condition is that of the
// index joined_appends_wide.
var outlineSQL = `
SELECT min(u.first), u.last, min(u.began)
  FROM (SELECT min(e.position), max(e.position), bool_or(e.selected), NULL::bigint
          FROM (SELECT e.position, e.xmin, e.recorded_at, ` + upcast.SelectsSQL("$3::text[]") + ` AS selected
                  FROM {schema}.events e WHERE e.position > $1::bigint AND e.position <= $2::bigint ORDER BY e.position LIMIT $2::bigint - $1::bigint) e
         GROUP BY e.xmin, e.recorded_at
         UNION ALL
        SELECT NULL, c.last_position, NULL, greatest(c.first_position, $1::bigint + 1)
          FROM (` + LaterAppendsSQL("$1::bigint", "$2::bigint") + ` UNION ALL ` + LaterAppendsSQL("$2::bigint", strconv.FormatInt(Unbounded, 10)) + `
                AND first_position <= $2::bigint AND last_position - first_position >= 20000) c) u(first, last, selected, began)
 GROUP BY u.last
HAVING min(u.first) IS NULL OR bool_or(u.selected) AND (min(u.first) < u.last OR min(u.began) IS NOT NULL)
 ORDER BY 1`

// Outline returns the extents of the appends with one of types, or of all if there are no types. It looks at the events in
// (after, through].
func (r Reader) Outline(ctx context.Context, after, through int64, types []string) (Outline, error) {
	return collectOutline(r.query(ctx, outlineSQL, after, through, pgsql.NotNull(types)))
}

// Only the rows of concurrent appends can lie between an event and the row of its own append.
var outlineOfSQL = `
SELECT min(e.position), max(e.position), min(c.first_position)
  FROM (` + AtEachSQL("e.position, e.xmin, e.recorded_at", "$1::bigint[]") + `) e LEFT JOIN LATERAL (
       SELECT c.first_position FROM (` + LaterAppendsSQL("e.position - 1", "e.position + "+strconv.Itoa(MaxExtent)) + ` ORDER BY last_position LIMIT 1000) c
        WHERE c.xmin = e.xmin AND c.first_position <= e.position LIMIT 1) c ON true
 GROUP BY e.xmin, e.recorded_at ORDER BY 1`

// OutlineOf returns the extents that the events at positions form among themselves. Its cost does not depend on the events
// between them.
func (r Reader) OutlineOf(ctx context.Context, positions []int64) (Outline, error) {
	return collectOutline(r.query(ctx, outlineOfSQL, positions))
}

func collectOutline(rows pgx.Rows) (Outline, error) {
	var (
		appends, commits []Extent
		first, began     pgtype.Int8
		last             int64
	)
	_, err := pgx.ForEachRow(rows, []any{&first, &last, &began}, func() error {
		if first.Valid {
			appends = append(appends, Extent{First: first.Int64, Last: last})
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
