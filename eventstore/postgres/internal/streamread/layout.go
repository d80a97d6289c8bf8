// Package streamread reads one stream from the partitioned events table, page by page.
//
// A cached plan locks and probes every table partition that its text does not exclude, and planning with the parameter
// values costs more than the read. On a table of many partitions, the queries therefore carry their position bounds
// as literals. They name only the parent table, which has the grants.
package streamread

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

const (
	// fewPartitions is the number of table partitions up to which one unbounded query is faster than two bounded ones.
	// With their indexes and the parent, that many fit PostgreSQL's 16 fast-path locks.
	fewPartitions = 7
	// blockPartitions is the number of table partitions that each query for the rest of a stream covers.
	blockPartitions = 16
	// recentPartitions covers the current table partition, the previous one and the two empty ones ahead.
	recentPartitions = 4
)

// Layout has the queries for a list of table partitions. It is safe for concurrent use. An outdated list gives the same
// results, because the last partition's queries have no upper bound.
type Layout struct {
	sql           Statements
	starts        []int64
	single, block []func() Queries
	recent        func() Queries
}

// NewLayout takes the first position of each table partition, in ascending order.
func NewLayout(schema string, sql Statements, starts []int64) *Layout {
	span := func(first, count int) func() Queries {
		return sync.OnceValue(func() Queries {
			var bounds string
			if first > 0 {
				bounds = fmt.Sprint(" AND e.position >= ", starts[first])
			}
			if next := first + count; next < len(starts) {
				bounds += fmt.Sprint(" AND e.position < ", starts[next])
			}
			return newQueries(schema, bounds, first+count >= len(starts))
		})
	}
	l := &Layout{sql: sql, starts: starts, recent: span(len(starts)-recentPartitions, recentPartitions)}
	for i := range starts {
		l.single = append(l.single, span(i, 1))
		if i%blockPartitions == 0 {
			l.block = append(l.block, span(i, blockPartitions))
		}
	}
	return l
}

// Few reports whether one query reads all table partitions.
func (l *Layout) Few() bool { return len(l.starts) <= fewPartitions }

// indexOf returns the table partition that holds a position.
func (l *Layout) indexOf(position int64) int {
	next, _ := slices.BinarySearch(l.starts, position+1)
	return max(next-1, 0)
}

// The size limits of the Capped query. Over a full page they add up to at most [pagesize.Bytes].
const (
	headerBytes   = 512
	leadingEvents = 32
	leadingBytes  = 32 << 10
	laterBytes    = (pagesize.Bytes - pageEvents*headerBytes - leadingEvents*leadingBytes) / (pageEvents - leadingEvents)
)

// Queries read one page of a stream. Their arguments are the stream, the first and last version, and the row limit.
// Those that reach the end of the log return one more row, without a position: the version of the stream's head.
type Queries struct {
	// Capped returns NULL for a large payload or large headers.
	Capped string
	// Summed ends the page at the byte limit. Its running sum doubles the server's work.
	Summed string
}

// Statements are the statements for the whole events table.
type Statements struct {
	Queries
	Head, FromSnapshot, Missing string
}

func NewStatements(schema string) Statements {
	const from = "(SELECT version FROM start)"
	return Statements{
		Queries: newQueries(schema, "", true),
		Head:    pgsql.Expand(`SELECT version, floor_position FROM {schema}.streams WHERE stream_id = $1`, schema),
		Missing: pgsql.Expand(`
SELECT row_security_active('{schema}.events'::regclass) FROM {schema}.streams WHERE stream_id = $1 AND {schema}.require_history(floor_position)`, schema),
		FromSnapshot: pgsql.Expand(`
WITH start AS MATERIALIZED (
  SELECT coalesce((SELECT s.version FROM {schema}.stream_snapshots s
                    WHERE s.stream_id = $1 AND s.fingerprint = $2 AND s.version < $3 ORDER BY s.version DESC LIMIT 1), 1) AS version)`+
			withHead(pageSQL(cappedColumns(from), "e.version >= "+from)), schema),
	}
}

func newQueries(schema, bounds string, last bool) Queries {
	where := "e.version BETWEEN $2::bigint AND $3::bigint" + bounds
	summed := pagesize.SQL(eventrows.Columns, pageSQL(eventrows.Columns, where), "version", pagesize.EventSize, pagesize.Bytes)
	capped := pageSQL(cappedColumns("$2::bigint"), where)
	if last {
		capped, summed = withHead(capped), withHead(summed)
	}
	return Queries{Capped: pgsql.Expand(capped, schema), Summed: pgsql.Expand(summed, schema)}
}

// withHead reads the head in the snapshot of the page, to distinguish the end of a stream from missing events.
func withHead(page string) string {
	return "(" + page + `)
UNION ALL
SELECT NULL, h.version` + strings.Repeat(", NULL", strings.Count(eventrows.Columns, ",")-1) + ` FROM {schema}.streams h WHERE h.stream_id = $1`
}

func pageSQL(columns, where string) string {
	return `
SELECT ` + columns + `
  FROM {schema}.events e
 WHERE e.stream_id = $1 AND ` + where + `
 ORDER BY e.version LIMIT $4`
}

// cappedColumns returns the columns of a page whose first version is the expression from. Keep the expressions short:
// the server initializes each operator per execution and table partition.
func cappedColumns(from string) string {
	return strings.NewReplacer(
		"e.headers", fmt.Sprintf("CASE WHEN octet_length(e.headers) <= %d THEN e.headers END", headerBytes),
		"e.data", fmt.Sprintf("CASE WHEN octet_length(e.data) <= CASE WHEN e.version - %s < %d THEN %d ELSE %d END THEN e.data END",
			from, leadingEvents, leadingBytes, laterBytes),
	).Replace(eventrows.Columns)
}
