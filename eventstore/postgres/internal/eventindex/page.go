package eventindex

import (
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// FewTypes is the longest list of event types that a scan searches as quickly as a hash table.
const FewTypes = 8

// PageSQL returns the query for a filtered page of the log. selects returns its condition on the event type.
//
// The query compares the category as an expression on purpose. With the index on streams, the planner would fetch and
// sort a whole category for each page.
func PageSQL(selects func(types string) string) string {
	return pagesize.SQL(eventlog.Columns, `
SELECT `+eventlog.Columns+`
  FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint /*bound e.position*/
   AND e.position <= coalesce(nullif(current_setting('daybook.safe', true), ''), '0')::bigint
   AND `+selects("$4::text[]")+`
   AND (cardinality($5::text[]) = 0 OR split_part(e.stream_id, '-', 1) = ANY ($5::text[]))
 ORDER BY e.position LIMIT $3`, "position", pagesize.EventSize, "$6::bigint")
}
