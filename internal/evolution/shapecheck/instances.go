package shapecheck

import (
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// This file has the statements with which a rehearsal reads the instances of sagas.

// instanceColumns ends with the names of a flow's timers, which begin with [flow.TimerPrefix].
var instanceColumns = `s.saga, s.key, s.run, s.version, s.state, s.stuck, s.stuck_step, s.content_type, s.data, s.progress,
       s.tenant, s.started_by, s.began, s.held,
       CASE WHEN s.kind = 'flow' THEN ARRAY(` + timers.NamesSQL("'saga:' || s.saga", runSQL+" || ':'", runSQL+" || ';'") + `) END`

const runSQL = `octet_length(s.key) || ':' || s.key || ':' || s.run`

// UnfinishedSQL selects the instances that can still receive an input. $1 lists sagas to omit, and $2 is a tenant or empty.
var UnfinishedSQL = `
SELECT ` + instanceColumns + ` FROM {schema}.sagas s WHERE s.ended_at IS NULL AND s.kind <> 'held' AND s.saga <> ALL ($1::text[]) AND $2::text IN ('', s.tenant)
UNION ALL
SELECT ` + instanceColumns + ` FROM {schema}.sagas s WHERE s.ended_at IS NOT NULL AND s.saga <> ALL ($1::text[]) AND $2::text IN ('', s.tenant)
   AND ` + flow.OpenAfterEndSQL

// InputsSQL selects a page of the inputs that an instance has buffered after the input $4.
const InputsSQL = `
SELECT input, body FROM {schema}.saga_inputs WHERE saga = $1 AND key = $2 AND run = $3 AND input > $4 ORDER BY input LIMIT 16`

// DeliveriesSQL selects the latest events of the types $4 that have reached an instance of saga $1 in version $2, together
// with that instance's start event, and with the steps of the event's history entries. It omits the events that the
// instance's own commands caused, which need no key. $3 is a tenant or empty. OFFSET 0 sorts the history first, so that
// events are read only until the limit is reached.
var DeliveriesSQL = `
SELECT d.key, d.event, d.position, d.started_by, d.began, d.steps
  FROM (SELECT h.position, h.event, s.key, s.started_by, s.began, array_agg(h.step) AS steps
          FROM {schema}.sagas s JOIN {schema}.saga_history h USING (saga, key, run)
         WHERE s.saga = $1 AND s.version = $2 AND $3::text IN ('', s.tenant) AND h.position > 0 AND h.event <> s.started_by
           AND h.kind NOT IN ('ignored', 'stuck')
         GROUP BY h.position, h.event, s.key, s.started_by, s.began
         ORDER BY h.position DESC OFFSET 0) d
 WHERE ` + eventlog.AtSQL(`e.type = ANY ($4::text[]) AND (
         SELECT true FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = d.key AND c.command::text = e.causation_id LIMIT 1) IS NULL`, "d.position") + `
 ORDER BY d.position DESC LIMIT $5`

// MovedStartsSQL selects the IDs of up to $2 start events whose unfinished instances have no position. $1 is a tenant or empty.
const MovedStartsSQL = `SELECT started_by::text FROM {schema}.sagas WHERE ended_at IS NULL AND began = 0 AND $1::text IN ('', tenant) LIMIT $2`
