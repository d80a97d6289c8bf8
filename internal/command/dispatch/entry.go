package dispatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/handling"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/outbox/commands"
)

// maxSagaRowAge is how long a saga's command may wait before its row is read again.
const maxSagaRowAge = time.Second

// entry is a command that a dispatcher has read from its source, or has claimed from the table of waiting commands.
type entry struct {
	event     eventstore.RecordedEvent
	command   bus.Command
	tenant    string // empty in a store without tenants
	resumed   bool   // the last attempt was refused for a tenant, and did not count
	decodeErr error  // why the command cannot be decoded
	progress  handling.Progress
	policy    flow.Retry // of its saga step; Attempts is 0 if there is none
	late      bool       // it is the copy that stores a [lateReturn]
	timeline  int64      // of the server from which it was read; 0 if that is hidden
	readAt    time.Time
	address   fair.Address

	// For a saga's command: its row, and the row of the command that it undoes. A missing row is nil.
	fromSaga           bool
	sagaRow, undoneRow *sagaRow
	sagaReadAt         time.Time

	// Guarded by scheduler.mu.
	chain        *chain
	claimedUntil time.Time          // by this process's clock; zero unless the command has a row that this process has claimed
	toClaim      bool               // it runs, and the leader's next commit gives it such a row
	stop         context.CancelFunc // set while it has a worker
	tried        bool               // it has had a worker, or was set aside instead
	receiver     *fair.Receiver     // of its latest turn, or nil
	aside        time.Duration      // how long it waits for that receiver, unless it is recalled
	recheck      bool               // it may be over, so its next turn waits for neither a delay nor a limit
	cancelled    bool               // by an operator
	handover     *handover          // why it cannot run here
	pause        time.Duration      // before its next turn, although no attempt has failed
	began        time.Time          // zero until the command starts
	result       *result            // nil until the command finishes
	recorded     bool               // its result needs no operation

	// While the command has a worker, that owns these.
	budget timeBudget
	retry  retryState
	turn   turn
	// copyResult is the success of an earlier copy of a saga's command, which may not be committed yet.
	copyResult *result
	// lastError is that of the latest attempt in this process.
	lastError     error
	earlierEffect refusals.Effect // see [entry.noteAttempt]

	reportedRunning, retryLogged, failureLogged bool
}

// turn describes what a command may do with its worker.
type turn struct {
	lane   *fair.Lane[*chain]
	ticket *fair.Ticket[*chain]
	// admitted means that its handler may be called. Otherwise it can only be settled.
	admitted bool
	// limited means that each attempt needs a turn of its own.
	limited bool
	// claimed and cancelled are the entry's state at the start.
	claimed, cancelled bool
	// answered is set if the handler has succeeded or refused.
	answered bool
}

// sagaRowAge returns how old the row of a starting command may be. Calls on places wait longer, and by the thousand.
func (e *entry) sagaRowAge() time.Duration {
	if e.turn.ticket.Placed {
		return patience
	}
	return maxSagaRowAge
}

// claimed reports whether the command has a row that this process has claimed. The caller holds scheduler.mu.
func (e *entry) claimed() bool { return !e.claimedUntil.IsZero() }

func (e *entry) lane() queue.Lane { return queue.Lane{Type: e.command.Type, Tenant: e.tenant} }

func (e *entry) position() int64 { return e.event.Position.Ordinal() }

// queuedAgain reports whether a retry or a move has put the command into the outbox. It may already have an operation with
// failed attempts, and a request of an operator.
func (e *entry) queuedAgain() bool { return e.event.Metadata.Headers[commandadmin.HeaderRetried] != "" }

// scope returns the stored scope of the command's key and operation.
func (e *entry) scope() string { return tenancy.Scope(e.tenant, wire.ScopeOf(e.command)) }

// line returns the line in which the command waits. The caller holds scheduler.mu.
func (e *entry) line() queue.Line {
	switch class := e.command.Class; {
	case e.recheck || e.cancelled || e.decodeErr != nil || isPast(e.command.Deadline):
		return queue.Check
	case e.retry.failures > 0:
		return queue.Retry
	case class == admission.Operator || class == admission.Critical:
		return queue.Urgent
	case class == admission.Normal:
		return queue.Normal
	}
	return queue.Bulk
}

// delay returns how long the command must wait before its next turn. The caller holds scheduler.mu.
func (e *entry) delay(now time.Time) time.Duration {
	if e.line() == queue.Check || e.retry.failures == 0 {
		return e.pause
	}
	return max(e.retry.due.Sub(now), e.pause)
}

// state returns what the table stores of the command's wait. The caller holds scheduler.mu.
func (e *entry) state(now time.Time) queue.State {
	state := queue.State{
		Position: e.position(), Line: e.line(), Delay: e.delay(now), Failures: e.retry.failures, Spent: e.retry.spent, UsedUp: e.retry.usedUp,
		Hung: e.budget.stored(), Cancelled: e.cancelled,
	}
	if e.retry.failures > 0 {
		state.Failing = now.Sub(e.retry.since)
	}
	if e.aside > 0 && state.Line != queue.Check {
		state.Delay = e.aside
		state.AsideFor = e.receiver.ID
	}
	if e.handover != nil {
		state.HandoverUntil = e.handover.until
		state.Declined = !e.handover.unknownType
	}
	return state
}

// restore reverses [entry.state] for a command that was claimed.
func (e *entry) restore(c queue.Claimed, now time.Time) {
	e.recheck = c.Line == queue.Check
	e.cancelled = c.Cancelled
	e.address.AsideFor = c.AsideFor
	if c.Failures > 0 {
		e.retry = retryState{failures: c.Failures, since: now.Add(-c.Failing), due: now, reason: c.Reason, spent: c.Spent, usedUp: c.UsedUp}
		e.retry.pauses = c.Pauses
		e.retry.paused = c.Paused
		e.retryLogged = true
		e.noteAttempt(refusals.Possible) // the table does not say what the attempts have written
	}
	if c.Hung.Through != 0 {
		e.budget = timeBudget{timeout: c.Hung.Left, hung: true, through: c.Hung.Through}
	}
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
	b.hung = b.hung || res.state == bus.OperationFailed && res.code == commands.CodeTimeout
	return b
}

// stored returns the budget as the table has it.
func (b timeBudget) stored() queue.Hung {
	if !b.hung {
		return queue.Hung{}
	}
	return queue.Hung{Through: b.through, Left: b.timeout}
}

func (d *Dispatcher) newEntry(event eventstore.RecordedEvent) *entry {
	e := &entry{
		event: event, tenant: tenancy.Of(&event.EventData), policy: wire.RetryOf(event),
		fromSaga: event.Metadata.Headers[wire.HeaderSaga] != "", budget: timeBudget{timeout: d.cfg.Timeout}, readAt: time.Now(),
	}
	e.command, e.decodeErr = wire.Decode(event)
	e.address = fair.Address{Key: event.PartitionKey}
	return e
}

// decodeEntries decodes commands and loads their saga rows. It omits finished commands and restores failed attempts,
// but beyond the position horizon it checks for both only if a command was queued again.
func (d *Dispatcher) decodeEntries(ctx context.Context, events []eventstore.RecordedEvent, horizon int64) ([]*entry, error) {
	entries := make([]*entry, len(events))
	var ids []string
	for i, event := range events {
		if entries[i] = d.newEntry(event); entries[i].position() <= horizon || entries[i].queuedAgain() {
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
	d.findReceivers(ctx, entries, slices.ContainsFunc(entries, func(e *entry) bool { return e.position() <= horizon }))
	return entries, d.loadSagaRows(ctx, entries)
}

// isPast reports whether a command has a deadline, and that has come.
func isPast(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }
