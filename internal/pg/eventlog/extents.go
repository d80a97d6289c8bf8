package eventlog

import (
	"context"
	"sort"

	"github.com/jackc/pgx/v5"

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

// Add adds an append that begins after all others.
func (s *Extents) Add(e Extent) {
	if n := len(*s); n > 0 && (*s)[n-1].Last > e.First {
		open := &(*s)[n-1]
		open.Last = max(open.Last, e.Last)
		open.Bytes += e.Bytes
	} else if e.Last > e.First {
		*s = append(*s, e)
	}
}

// The events of an append have the same transaction ID and time. Neither is enough to tell appends apart: a restore
// gives all rows one transaction, and a test's clock gives them one time. The limit keeps the plan on the index.
var extentsSQL = `
SELECT min(e.position), max(e.position), sum(e.bytes)
  FROM (SELECT e.position, e.xmin, e.recorded_at, CASE WHEN ` + upcast.SelectsSQL("$3::text[]") + ` THEN ` + pagesize.EventSize + ` END AS bytes
          FROM {schema}.events e WHERE e.position > $1::bigint AND e.position <= $2::bigint ORDER BY e.position LIMIT $2::bigint - $1::bigint) e
 GROUP BY e.xmin, e.recorded_at HAVING count(e.bytes) > 0 AND (count(*) > 1 OR sum(e.bytes) > 1024) ORDER BY 1`

// Extents returns the extents of the appends with one of types, or of all if there are no types. It looks only at the
// positions in (after, through]. Bytes leaves out small events that were appended alone.
func (r Reader) Extents(ctx context.Context, after, through int64, types []string) (Extents, error) {
	var (
		all Extents
		e   Extent
	)
	rows := r.query(ctx, extentsSQL, after, through, pgsql.NotNull(types))
	_, err := pgx.ForEachRow(rows, []any{&e.First, &e.Last, &e.Bytes}, func() error {
		all.Add(e)
		return nil
	})
	return all, err
}

// Final returns a position at or below which every append has ended; see [DrawnHeadSQL].
func (r Reader) Final(ctx context.Context) (position int64, err error) {
	err = r.queryRow(ctx, DrawnHeadSQL).Scan(&position)
	return position, err
}
