package commandadmin

import (
	"cmp"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Cause says what an unfinished command waits for. It is a [queue.Cause] other than Running, or one of these constants.
type Cause string

const (
	forDispatcher   Cause = "dispatcher"        // no process holds its lease
	forItsResume    Cause = "dispatcher_resume" // an operator has paused it
	forReading      Cause = "reading"           // the command has no row in the queue
	forCancellation Cause = "cancellation"
)

var causeTexts = map[Cause]string{
	forDispatcher:            "no dispatcher running",
	forItsResume:             "dispatcher paused",
	forReading:               "not read yet, or just started",
	forCancellation:          "being cancelled",
	Cause(queue.ForEarlier):  "behind an earlier command",
	Cause(queue.ForTenant):   "tenant suspended",
	Cause(queue.ForResume):   "type paused",
	Cause(queue.ForHandler):  "no handler",
	Cause(queue.ForBreaker):  "circuit breaker open",
	Cause(queue.ForRetry):    "waiting for a retry",
	Cause(queue.ForBudget):   "retry budget used up",
	Cause(queue.ForReceiver): "receiver down or slow",
	Cause(queue.ForLimit):    "limit of its type",
	Cause(queue.ForWorker):   "workers busy",
}

// Text returns the cause in a few words.
func (c Cause) Text() string { return cmp.Or(causeTexts[c], string(c)) }

// haltedSQL is the cause that keeps every command from starting, or NULL.
var haltedSQL = `(SELECT CASE WHEN ` + registry.StateSQL("'commands'", "1") + ` = 'paused' THEN 'dispatcher_resume' WHEN d.leased = 0 THEN 'dispatcher' END
  FROM (` + registry.SummarySQL("'commands'", "1") + `) d)`

// storedCauseSQL is the cause of the row q of the queue, or empty if it runs. It needs [queue.StateJoinsSQL]. The later
// commands of a key are claimed together with the first, but still wait for it.
var storedCauseSQL = `(SELECT CASE WHEN c.cause = 'running' THEN CASE WHEN q.behind AND NOT q.cancelled THEN 'earlier' ELSE '' END
       WHEN c.cause IN ('earlier', 'tenant', 'pause') THEN c.cause
       ELSE coalesce(` + haltedSQL + `, CASE WHEN q.cancelled THEN 'cancellation' ELSE c.cause END) END
  FROM (SELECT ` + queue.CauseSQL + ` AS cause OFFSET 0) c)`

// unreadCauseSQL is the cause of a command m that has no row in the queue.
var unreadCauseSQL = `CASE WHEN m.type = ANY (` + queue.PausedTypesSQL + `) THEN 'pause' ELSE coalesce(` + haltedSQL + `, 'reading') END`

// causeSQL is the cause of the row m, with joinsSQL. Release 0.3 has left its retries without a row.
var causeSQL = `CASE WHEN m.failed_at IS NOT NULL OR o.finished_at IS NOT NULL OR s.state <> 'sent' OR m.position <= 0 THEN ''
       WHEN m.stored IS NOT NULL THEN (SELECT ` + storedCauseSQL + ` FROM {schema}.queued_commands q` + queue.StateJoinsSQL + ` WHERE q.position = m.stored)
       WHEN o.state = 'running' THEN coalesce(` + haltedSQL + `, CASE WHEN o.retry_at > now() THEN 'retry' ELSE '' END)
       ELSE ` + unreadCauseSQL + ` END`
