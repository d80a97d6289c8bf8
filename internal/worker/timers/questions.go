package timers

import (
	"fmt"
	"time"
)

// Other packages compose their statements from these fragments. Each parameter is an SQL expression. PostgreSQL merges
// a fragment into the query around it, so that query's ORDER BY and LIMIT can use the indexes of the timers.

// OverdueSQL selects the timers of a queue that became visible before a time, and that no runner has claimed. The
// concatenation keeps the plan on the index of visible_at.
func OverdueSQL(queue, before string) string {
	return `SELECT id, name, due_at, visible_at, error FROM {schema}.timers WHERE queue || '' = ` + queue + ` AND visible_at < ` + before
}

// RetryingSQL selects the timers of a queue that have failed. It leaves out those that have used up their attempts.
func RetryingSQL(queue string) string {
	return `SELECT name, tenant, due_at, visible_at, attempts, error FROM {schema}.timers
 WHERE queue = ` + queue + ` AND attempts > 0 AND visible_at < now() + interval '100 years'`
}

// AnyDueSQL is true if a queue has a timer that is due at a time, and is neither paused nor exhausted.
func AnyDueSQL(queue, at string) string {
	return fmt.Sprintf(`EXISTS (SELECT FROM {schema}.timers WHERE queue = %s AND due_at <= %s AND visible_at < due_at + interval '%d hours')`,
		queue, at, Never/2/time.Hour)
}

// UpcomingSQL selects the timers that are neither paused nor exhausted. The column next_at is the time of a timer's next
// attempt, or its due time while a runner has claimed it.
var UpcomingSQL = fmt.Sprintf(`SELECT queue, name, attempts, error, CASE WHEN owner = '' THEN visible_at ELSE due_at END AS next_at
  FROM {schema}.timers WHERE visible_at < due_at + interval '%d hours'`, Never/2/time.Hour)

// NamesSQL selects the names of a queue's timers in the range [from, to).
func NamesSQL(queue, from, to string) string {
	return "SELECT own.name FROM {schema}.timers own WHERE own.queue = " + queue + " AND own.name >= " + from + " AND own.name < " + to
}
