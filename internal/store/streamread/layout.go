// Package streamread reads one stream from the partitioned events table, page by page.
//
// A cached plan locks and probes every table partition that the SQL text does not rule out. Planning each query with
// its parameter values would avoid that, but costs more than the read. If the table has many partitions, the queries
// therefore have their position bounds as literals in the text. They select from the parent table, because only the
// parent has the grants. A stream that spans many partitions is searched once; see [Hints].
package streamread

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// fewPartitions is the number of table partitions up to which one query over the whole table is faster than two
	// queries with position bounds. That many partitions, their indexes and the parent table fit in PostgreSQL's 16
	// fast-path lock slots.
	fewPartitions = 7
	// blockPartitions is the number of table partitions per query, after the partition in which a read starts.
	blockPartitions = 16
	// recentPartitions is the number of table partitions that a query for recent events covers. They include the current
	// one and the previous one, because up to two empty ones are created in advance.
	recentPartitions = 4
)

// Layout has the queries for a list of table partitions. It is safe for concurrent use. An outdated list gives the same
// results, because the last partition's queries have no upper bound.
type Layout struct {
	sql           Statements
	hints         *Hints
	starts        []int64
	single, block []func() Queries
	recent        func() Queries
}

// NewLayout returns the layout for a list of table partitions. starts holds the first position of each, in ascending
// order.
func NewLayout(schema string, sql Statements, starts []int64, hints *Hints) *Layout {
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
	l := &Layout{sql: sql, hints: hints, starts: starts, recent: span(len(starts)-recentPartitions, recentPartitions)}
	for i := range starts {
		l.single = append(l.single, span(i, 1))
		if i%blockPartitions == 0 {
			l.block = append(l.block, span(i, blockPartitions))
		}
	}
	return l
}

// HasFewPartitions reports whether the table has so few partitions that a single query should read all of them.
func (l *Layout) HasFewPartitions() bool { return len(l.starts) <= fewPartitions }

// indexOf returns the table partition that holds a position.
func (l *Layout) indexOf(position int64) int {
	next, _ := slices.BinarySearch(l.starts, position+1)
	return max(next-1, 0)
}

// The query [Queries.Capped] returns NULL for headers or a payload above these sizes. The first leadingEvents events of
// a page may have larger payloads than the later ones. For a full page, the limits add up to at most [pagesize.Bytes].
const (
	headerBytes   = 512
	leadingEvents = 32
	leadingBytes  = 32 << 10
	laterBytes    = (pagesize.Bytes - pageEvents*headerBytes - leadingEvents*leadingBytes) / (pageEvents - leadingEvents)
)

// Queries holds the queries that read one page of a stream. Their arguments are the stream, the first and last version,
// and the row limit. A query that covers the last table partition returns an extra row, which has no position and holds
// the stream's current version.
type Queries struct {
	// Capped is the usual query. It returns NULL in place of a large payload or large headers.
	Capped string
	// Fold is Capped with only the columns for a fold.
	Fold string
	// Summed is the query for streams with large events. It ends the page when the sum of the event sizes reaches the
	// byte limit. Computing that sum doubles the server's work.
	Summed string
}

// Statements are the statements for the whole events table.
type Statements struct {
	Queries
	FromSnapshot  Queries // without Summed
	FromPeriod    string  // FromSnapshot.Capped that starts no earlier than the current period
	Head, Missing string
	LostVersion   string
	// Folds is Queries.Fold for several streams, one after the other. Its arguments are arrays, and a further column has the
	// number of the stream.
	Folds string
}

func NewStatements(schema string) Statements {
	const from = "(SELECT version FROM start)"
	const period = "(SELECT h.truncated_before FROM {schema}.streams h WHERE h.stream_id = $1), "
	fromSnapshot := func(columns, floor string) string {
		return pgsql.Expand(`
WITH start AS MATERIALIZED (
  SELECT greatest(`+floor+`(SELECT s.version FROM {schema}.stream_snapshots s
                    WHERE s.stream_id = $1 AND s.fingerprint = $2 AND s.version < $3 ORDER BY s.version DESC LIMIT 1), 1) AS version)`+
			withHead(columns, pageSQL(cappedColumns(columns, from), "e.version >= "+from)), schema)
	}
	// The subqueries hide the lengths of the arrays. Otherwise the server would plan the statement for each short list.
	const folds = `
SELECT p.position, p.version, p.recorded_at, p.id, p.schema_version, p.type, p.content_type, p.partition, p.data, u.number
  FROM unnest((SELECT $1::text[]), (SELECT $2::bigint[]), (SELECT $3::bigint[]), (SELECT $4::bigint[]))
       WITH ORDINALITY u(stream, first, last, most, number)
 CROSS JOIN LATERAL (%s OFFSET 0) p(position, version, recorded_at, id, schema_version, type, content_type, partition, data)`
	fold := withHead(eventlog.FoldColumns, pageSQL(cappedColumns(eventlog.FoldColumns, "$2::bigint"), versionsSQL))
	return Statements{
		Queries:     newQueries(schema, "", true),
		Folds:       pgsql.Expand(fmt.Sprintf(folds, strings.NewReplacer("$1", "u.stream", "$2", "u.first", "$3", "u.last", "$4", "u.most").Replace(fold)), schema),
		Head:        pgsql.Expand(`SELECT version, floor_position, truncated_before FROM {schema}.streams WHERE stream_id = $1`, schema),
		LostVersion: pgsql.Expand(lostVersionSQL, schema),
		Missing: pgsql.Expand(`
SELECT row_security_active('{schema}.events'::regclass), {schema}.is_deleted($1)
  FROM {schema}.streams WHERE stream_id = $1 AND {schema}.require_history(floor_position)`, schema),
		FromSnapshot: Queries{Capped: fromSnapshot(eventlog.Columns, ""), Fold: fromSnapshot(eventlog.FoldColumns, "")},
		FromPeriod:   fromSnapshot(eventlog.Columns, period),
	}
}

const versionsSQL = "e.version BETWEEN $2::bigint AND $3::bigint"

func newQueries(schema, bounds string, last bool) Queries {
	where := versionsSQL + bounds
	finish := func(columns, page string) string {
		if last {
			page = withHead(columns, page)
		}
		return pgsql.Expand(page, schema)
	}
	capped := func(columns string) string {
		return finish(columns, pageSQL(cappedColumns(columns, "$2::bigint"), where))
	}
	summed := pagesize.SQL(eventlog.Columns, pageSQL(eventlog.Columns, where), "version", pagesize.EventSize, pagesize.Bytes)
	return Queries{Capped: capped(eventlog.Columns), Fold: capped(eventlog.FoldColumns), Summed: finish(eventlog.Columns, summed)}
}

// withHead adds a row with the stream's current version to a page query. Both are read in the same database snapshot,
// so the cursor can tell the end of a stream from missing events.
func withHead(columns, page string) string {
	count := eventlog.FoldColumnCount
	if columns != eventlog.FoldColumns {
		count = strings.Count(columns, ",") + 1
	}
	return "(" + page + `)
UNION ALL
SELECT NULL, h.version` + strings.Repeat(", NULL", count-2) + ` FROM {schema}.streams h WHERE h.stream_id = $1`
}

func pageSQL(columns, where string) string {
	return `
SELECT ` + columns + `
  FROM {schema}.events e
 WHERE e.stream_id = $1 AND ` + where + `
 ORDER BY e.version LIMIT $4`
}

// cappedColumns returns the select list of [Queries.Capped]. from is an SQL expression for the first version of the
// page. Keep the SQL short, because the server initializes each operator for every execution and table partition.
func cappedColumns(columns, from string) string {
	return strings.NewReplacer(
		"e.headers", fmt.Sprintf("CASE WHEN octet_length(e.headers) <= %d THEN e.headers END", headerBytes),
		"e.data", fmt.Sprintf("CASE WHEN octet_length(e.data) <= %d OR e.version - %s < %d AND octet_length(e.data) <= %d THEN e.data END",
			laterBytes, from, leadingEvents, leadingBytes),
	).Replace(columns)
}
