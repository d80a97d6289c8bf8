package queue

import "github.com/daybook-go/daybook/internal/store/tenantsql"

// This file has the SQL with which other packages ask about single commands and keys. It needs no lock and no [Clock].

// Cause says what a command in the queue waits for.
type Cause string

// The causes, in the order in which they apply.
const (
	Running     Cause = "running"  // a dispatcher has claimed it
	ForEarlier  Cause = "earlier"  // an earlier command of its key is unfinished
	ForTenant   Cause = "tenant"   // its tenant is suspended or moving
	ForResume   Cause = "pause"    // an operator has paused its type
	ForHandler  Cause = "handler"  // no running process can run it
	ForBreaker  Cause = "breaker"  // the circuit breaker of its lane is open
	ForRetry    Cause = "retry"    // it has failed, and its next attempt is not due or has no worker yet
	ForBudget   Cause = "budget"   // its retry is due, but its lane has used up the retry budget
	ForReceiver Cause = "receiver" // it is set aside without an attempt, because its receiver fails or does not answer
	ForLimit    Cause = "limit"    // its type has a bus.Limit
	ForWorker   Cause = "worker"   // it only needs a free worker
)

// StateJoinsSQL follows a row q of queued_commands in a FROM clause. It adds l, the row of its lane, and t, that of its type.
const StateJoinsSQL = `
  LEFT JOIN LATERAL (SELECT l.opened_at, l.probe_at, l.retries_at FROM {schema}.command_lanes l WHERE l.type = q.type AND l.owner = q.owner LIMIT 1) l ON true
  LEFT JOIN LATERAL (SELECT t.paused_at, t.handled_at, t.concurrency, t.per_second FROM {schema}.command_types t WHERE t.type = q.type LIMIT 1) t ON true`

// CauseSQL is the [Cause] of the row q. It needs [StateJoinsSQL].
var CauseSQL = causeSQL(suspendedSQL("q.owner"))

func suspendedSQL(owner string) string {
	return `(` + owner + ` <> '' AND ` + tenantsql.StateSQL(owner) + ` IN ('suspended', 'leaving', 'arriving'))`
}

// In causeSQL, a report that a process can run a type counts for a few of its intervals.
func causeSQL(suspended string) string {
	return `CASE WHEN ` + ClaimedSQL + ` THEN 'running' WHEN q.due_at IS NULL THEN 'earlier' WHEN ` + suspended + ` THEN 'tenant'
       WHEN q.line = 4 THEN 'worker' WHEN t.paused_at IS NOT NULL THEN 'pause'
       WHEN q.handover_until IS NOT NULL AND (t.handled_at > clock_timestamp() - interval '5 seconds') IS NOT TRUE THEN 'handler'
       WHEN l.opened_at IS NOT NULL THEN 'breaker'
       WHEN q.line = 3 AND q.due_at <= clock_timestamp() AND l.retries_at > clock_timestamp() THEN 'budget' WHEN q.line = 3 THEN 'retry'
       WHEN ` + AsideForSQL + ` IS NOT NULL THEN 'receiver'
       WHEN t.concurrency IS NOT NULL OR t.per_second IS NOT NULL THEN 'limit' ELSE 'worker' END`
}

// OfKeySQL selects columns of the rows q that have a key, in their order. Add a LIMIT.
func OfKeySQL(columns, key string) string {
	return `SELECT ` + columns + ` FROM {schema}.queued_commands q WHERE ` + afterSQL(key, "0")
}

// HasPositionSQL is true if the command at a position of the outbox is in the queue.
func HasPositionSQL(position string) string {
	return `((SELECT true FROM {schema}.queued_commands q WHERE q.position = ` + position + `) IS NOT NULL)`
}

const (
	// AnySQL is true if the queue has a command.
	AnySQL = `((SELECT q.position FROM {schema}.queued_commands q ORDER BY 1 LIMIT 1) IS NOT NULL)`
	// PausedTypesSQL is the array of the paused types.
	PausedTypesSQL = `ARRAY(SELECT t.type FROM {schema}.command_types t WHERE t.paused_at IS NOT NULL)`
)
