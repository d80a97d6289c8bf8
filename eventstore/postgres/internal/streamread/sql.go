package streamread

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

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
