package eventindex

import (
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// FewTypes is the longest list of event types that a scan searches as quickly as a hash table.
const FewTypes = 8

// Page holds the queries for a page of the log. Their arguments are the positions ($1, $2], the row limit, the types and
// categories of a filter if there is one, and a number of bytes.
type Page struct {
	// Summed ends the page with the event at which the sum of the sizes reaches the bytes.
	Summed string
	// Capped returns NULL for the headers and payload of an event that is larger than the bytes. Without the sum, the
	// server does a third less work.
	Capped string
}

// NewPage returns the queries for a page of all events.
func NewPage(schema string) Page { return newPage(schema, "", "$4::bigint") }

// NewFilteredPage returns the queries for a filtered page. selects returns their condition on the event type.
//
// They compare the category as an expression on purpose. With the index on streams, the planner would fetch and sort a
// whole category for each page.
func NewFilteredPage(schema string, selects func(types string) string) Page {
	return newPage(schema, `
   AND `+selects("$4::text[]")+`
   AND (cardinality($5::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($5::text[]))`, "$6::bigint")
}

// newPage takes both positions as parameters, so that a custom plan excludes the other table partitions. A preceding
// statement stores the safe head in a setting. That setting is empty, not NULL, if only an earlier transaction on the
// connection has set it.
func newPage(schema, filter, bytes string) Page {
	from := `
  FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint /*bound e.position*/
   AND e.position <= coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint` + filter + `
 ORDER BY e.position LIMIT $3`
	summed := pagesize.SQL(eventlog.Columns, `SELECT `+eventlog.Columns+from, "position", pagesize.EventSize, bytes)
	return Page{
		Summed: pgsql.Expand(summed, schema),
		Capped: pgsql.Expand(`SELECT `+eventlog.CappedColumns(bytes)+from, schema),
	}
}
