package commands

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/safetext"
)

// maxStandingAge is how long a saga's command may wait before its step is checked again.
const maxStandingAge = time.Second

// entry is a command that was read from the outbox.
type entry struct {
	event   eventstore.RecordedEvent
	command bus.Command
	fault   error // why it cannot be read
	said    progress

	// Of a saga's command, what is stored about it, and about the one that it undoes; nil: nothing.
	ofSaga           bool
	standing, undoes *standing
	asked            time.Time

	// Guarded by workers.mu. While the command runs, its worker owns left and offer.
	began   time.Time // zero before
	verdict *verdict  // nil before its end
	key     *keyQueue
	undos   []*keyQueue // keys whose first command undoes this one
	left    allowance
	offer   offer

	toldRunning, logged bool
}

func (e *entry) position() int64 { return e.event.Position.Ordinal() }

// urgency is 0 for the most urgent commands.
func (e *entry) urgency() int {
	switch e.command.Class {
	case admission.Operator, admission.Critical:
		return 0
	case admission.Normal:
		return 1
	}
	return 2
}

// allowance is how long the next command of a target may take. Each has its own time, until one has used it up. Those that
// were queued when it began then share that much once more, because they may hang too.
type allowance struct {
	each    time.Duration
	hung    bool
	through int64 // the last position that would share it
}

func (a allowance) after(v verdict, took time.Duration) allowance {
	if a.hung {
		a.each = max(a.each-took, 0)
	}
	a.hung = a.hung || v.code == CodeTimeout
	return a
}

// runEntry runs a command. After an error it is still unfinished; a [*handover] asks for a process with other code.
func (d *Dispatcher) runEntry(ctx context.Context, e *entry) (verdict, error) {
	if e.fault != nil {
		v := verdict{state: bus.OperationFailed, code: CodeInvalid, reason: e.fault.Error(), sealed: true}
		if e.event.Version > 0 { // a misrouted event
			return v, nil
		}
		return d.seal(ctx, e.command, v) // another program may have read and run it
	}
	if e.ofSaga && time.Since(e.asked) > maxStandingAge {
		if err := d.ask(ctx, []*entry{e}); err != nil {
			return verdict{}, err
		}
	}
	if err := d.handOver(ctx, e); err != nil {
		return verdict{}, err
	}
	if e.ofSaga {
		return d.carryOutForSaga(ctx, e, e.left)
	}
	return d.carryOut(ctx, e, e.left.each)
}

// makeStorable ensures that nothing a handler returned keeps the verdict from being stored.
func (d *Dispatcher) makeStorable(ctx context.Context, e *entry, v *verdict) error {
	err := d.encryptResult(ctx, e.command.ID, v)
	v.code, v.reason = safetext.Truncate(v.code, maxCode), safetext.Truncate(v.reason, maxReason)
	if !v.stream.IsZero() && v.stream.Validate() != nil {
		v.stream = eventstore.StreamID{}
	}
	return err
}
