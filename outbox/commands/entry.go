package commands

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/safetext"
)

// maxSagaRowAge is how long a saga's command may wait before its row is read again.
const maxSagaRowAge = time.Second

// entry is a command that was read from the outbox.
type entry struct {
	event     eventstore.RecordedEvent
	command   bus.Command
	decodeErr error // why the command cannot be decoded
	progress  progress

	// For a saga's command: its row, and the row of the command that it undoes. A missing row is nil.
	fromSaga           bool
	sagaRow, undoneRow *sagaRow
	sagaReadAt         time.Time

	// Guarded by workers.mu. While the command runs, its worker owns budget and offer.
	began  time.Time // zero until the command starts
	result *result   // nil until the command finishes
	key    *keyQueue
	undos  []*keyQueue // keys whose first command undoes this one
	budget timeBudget
	offer  offer

	reportedRunning, failureLogged bool
}

func (e *entry) position() int64 { return e.event.Position.Ordinal() }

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
	hung    bool  // a command has timed out, so the timeout is shared
	through int64 // the position of the last command that shares it
}

// after returns the budget that is left after a command has finished.
func (b timeBudget) after(res result, took time.Duration) timeBudget {
	if b.hung {
		b.timeout = max(b.timeout-took, 0)
	}
	b.hung = b.hung || res.code == CodeTimeout
	return b
}

// runEntry runs a command. After an error, the command is still unfinished. A [*handover] error means that it needs a
// process with different code.
func (d *Dispatcher) runEntry(ctx context.Context, e *entry) (result, error) {
	if e.decodeErr != nil {
		res := result{state: bus.OperationFailed, code: CodeInvalid, reason: e.decodeErr.Error(), finalized: true}
		if e.event.Version > 0 { // a misrouted event
			return res, nil
		}
		return d.finalize(ctx, e.command, res) // another process may have decoded and run it
	}
	if e.fromSaga && time.Since(e.sagaReadAt) > maxSagaRowAge {
		if err := d.loadSagaRows(ctx, []*entry{e}); err != nil {
			return result{}, err
		}
	}
	if err := d.checkHandover(ctx, e); err != nil {
		return result{}, err
	}
	if e.fromSaga {
		return d.runSagaCommand(ctx, e, e.budget)
	}
	return d.runAttempts(ctx, e, e.budget.timeout)
}

// makeStorable encrypts, truncates and validates the parts of res that come from the handler, so that storing res
// cannot fail.
func (d *Dispatcher) makeStorable(ctx context.Context, e *entry, res *result) error {
	err := d.encryptResult(ctx, e.command.ID, res)
	res.code, res.reason = safetext.Truncate(res.code, maxCode), safetext.Truncate(res.reason, maxReason)
	if !res.stream.IsZero() && res.stream.Validate() != nil {
		res.stream = eventstore.StreamID{}
	}
	return err
}
