package commands

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
	"github.com/daybook-go/daybook/outbox/commands/internal/fair"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// maxSagaRowAge is how long a saga's command may wait before its row is read again.
const maxSagaRowAge = time.Second

// entry is a command that was read from the outbox.
type entry struct {
	event     eventstore.RecordedEvent
	command   bus.Command
	tenant    string // empty in a store without tenants
	resumed   bool   // the last attempt was refused for a tenant, and did not count
	decodeErr error  // why the command cannot be decoded
	progress  progress
	unordered bool       // it has no target, or it is a saga's call
	policy    flow.Retry // of its saga step; Attempts is 0 if there is none
	limiter   *limiter   // nil if its type has no limit
	late      bool       // it is the copy that stores a [lateReturn]

	// For a saga's command: its row, and the row of the command that it undoes. A missing row is nil.
	fromSaga           bool
	sagaRow, undoneRow *sagaRow
	sagaReadAt         time.Time

	// Guarded by workers.mu. While the command runs, its worker owns budget, offer and retry.
	began  time.Time // zero until the command starts
	result *result   // nil until the command finishes
	key    *keyQueue
	share  *fair.Share // nil unless a leader has buffered a tenant's command
	undos  []*keyQueue // keys whose first command undoes this one
	budget timeBudget
	offer  offer
	retry  retryState
	// admitted means that the limiter has allowed this run. Without it, a limited command can be settled but not executed.
	admitted bool
	// recheck means that the command's saga step may be over, so the next run waits for neither a delay nor a limit.
	recheck bool
	// copyResult is the success of an earlier copy of a saga's command, which may not be committed yet.
	copyResult *result

	reportedRunning, retryLogged, failureLogged bool
}

func (e *entry) position() int64 { return e.event.Position.Ordinal() }

// scope returns the stored scope of the command's key and operation.
func (e *entry) scope() string { return tenancy.Scope(e.tenant, wire.ScopeOf(e.command)) }

// urgency returns the command's priority, where 0 is the most urgent.
func (e *entry) urgency() int {
	switch e.command.Class {
	case admission.Operator, admission.Critical:
		return 0
	case admission.Normal:
		return 1
	}
	return 2
}

// timeBudget is the time that the next command of a target may take. Each command gets the full Config.Timeout until
// one times out. The commands that were queued when that one began may hang too, so they share one more timeout.
type timeBudget struct {
	timeout time.Duration
	hung    bool  // an earlier command has timed out, so the queued commands share the remaining timeout
	through int64 // the outbox position of the last of those queued commands
}

// after returns the budget that is left after a command has finished.
func (b timeBudget) after(res result, took time.Duration) timeBudget {
	if b.hung {
		b.timeout = max(b.timeout-took, 0)
	}
	b.hung = b.hung || res.state == bus.OperationFailed && res.code == CodeTimeout
	return b
}

// decodeEntries decodes commands and loads their saga rows. It omits finished commands and restores failed attempts,
// but checks for both only up to the position horizon.
func (d *Dispatcher) decodeEntries(ctx context.Context, events []eventstore.RecordedEvent, horizon int64) ([]*entry, error) {
	entries := make([]*entry, len(events))
	var ids []string
	for i, event := range events {
		e := &entry{event: event, fromSaga: event.Metadata.Headers[wire.HeaderSaga] != "", budget: timeBudget{timeout: d.cfg.Timeout}}
		e.command, e.decodeErr = wire.Decode(event)
		e.unordered = event.Version == 0 && (e.command.Target == "" || d.bus.RouteInfo(event.Type).Call)
		e.policy, e.tenant = wire.RetryOf(event), tenancy.Of(&event.EventData)
		if entries[i] = e; e.position() <= horizon {
			ids = append(ids, event.ID.String())
		}
	}
	statuses, err := d.loadStatuses(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("commands: check for finished commands: %w", err)
	}
	entries = slices.DeleteFunc(entries, func(e *entry) bool { return statuses[e.event.ID].finished })
	for _, e := range entries {
		e.retry = statuses[e.event.ID].retry
	}
	return entries, d.loadSagaRows(ctx, entries)
}

// readCommands runs a query that selects commandColumns.
func (d *Dispatcher) readCommands(ctx context.Context, sql string, args ...any) (events []eventstore.RecordedEvent, err error) {
	err = d.query(ctx, d.db, func(rows pgx.Rows) (err error) {
		events, _, err = eventlog.Collect(rows, 0)
		return err
	}, sql, args...)
	if err != nil {
		return nil, fmt.Errorf("commands: read the outbox: %w", err)
	}
	return events, nil
}

var (
	commandColumns = `e.first_position, 0::bigint, e.recorded_at, e.id, e.partition, e.schema_version, e.flags, '', e.key, e.type,
       e.content_type, e.tenant, e.correlation_id, e.causation_id, e.actor, e.headers, e.data`

	byPositionSQL = `
SELECT ` + commandColumns + ` FROM unnest($1::bigint[]) p,
       LATERAL (SELECT * FROM {schema}.outbox o WHERE o.first_position = p AND o.topic = 'commands' LIMIT 1) e`

	// These queries return nothing if commands in the range may have been cleaned.
	byKeySQL         = rangeStart + `o.partition = $1::int AND o.key = $2 AND $7::text IN ('', o.tenant)` + rangeEnd
	byTypeSQL        = rangeStart + `o.partition = $1::int AND o.type = $2 AND $7::text IN ('', o.tenant)` + rangeEnd
	withoutTargetSQL = rangeStart + `o.partition = $1::int AND o.type = $2 AND $7::text IN ('', o.tenant) AND ` + tenantsql.TrimKeySQL("o.tenant", "o.key") + ` = o.id::text` + rangeEnd
	byTenantSQL      = rangeStart + `o.tenant = $7 AND o.first_position BETWEEN ($1::bigint[])[o.partition + 1] AND ($2::bigint[])[o.partition + 1]` + rangeEnd

	rangeStart = `
SELECT ` + commandColumns + ` FROM (
  SELECT e.*, sum(` + pagesize.EventSize + `) OVER (ORDER BY e.first_position ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
    FROM (SELECT * FROM {schema}.outbox o
           WHERE o.topic = 'commands' AND `
	rangeEnd = ` AND o.data IS NOT NULL AND o.first_position BETWEEN $3 AND $4
           ORDER BY o.first_position LIMIT $5) e) e
 WHERE coalesce(e.bytes_before, 0) < $6 AND NOT EXISTS (SELECT FROM {schema}.outbox_topics t WHERE t.topic = 'commands' AND t.cleaned >= $3)
 ORDER BY e.first_position`
)
