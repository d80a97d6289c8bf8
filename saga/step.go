package saga

import (
	"time"

	"github.com/daybook-go/daybook/internal/worker/retry"
)

// Step is one action of a [Process], together with its compensation.
type Step[S any] struct {
	// Name identifies the step in stored progress and for operators. It has 1 to 48 lowercase letters, digits and
	// dashes, and is unique within the saga. It must not change while instances are running.
	Name string
	// If is an optional condition, evaluated when the step would start. The step is skipped if it returns false. It
	// must be pure.
	If func(S) bool
	// Send is the command that performs the step.
	Send Command[S]
	// Succeeded lists the events that report success. If it is empty, the step succeeds when its command has been
	// executed.
	Succeeded []Answer[S]
	// Refused lists the events that report a permanent failure, which makes the saga compensate. It is not allowed
	// after the pivot.
	Refused []Answer[S]
	// Failed lists the events that report a temporary failure. The step is then retried according to Retry.
	Failed []Answer[S]
	// Deadline limits how long the step may take, including retries. A missed deadline means that the outcome is
	// unknown, not that nothing happened, so the step itself is undone too. A step with a deadline therefore needs an
	// Undo, even if it is the pivot. The default is no deadline.
	Deadline time.Duration
	// Retry is the policy for retrying a failed step. The zero value allows one attempt.
	Retry Retry
	// Undo is the command that compensates the step. Its handler must be correct if the step had no effect, if the undo
	// arrives before the step's command, and if it arrives more than once. When the handler runs, the step's command
	// can no longer take effect in the store. The handler finds that command's ID in bus.CommandFrom(ctx).Undoes, and
	// should use it as the idempotency key for external effects.
	Undo Command[S]
	// NothingToUndo explains why the step needs no Undo, for example "reads only". Such a step cannot have a deadline.
	NothingToUndo string
	// Pivot marks the point of no return: once this step is done, the saga does not compensate. At most one step is the
	// pivot. If the dispatcher gives up on a pivot that has no Undo, the instance is stuck until an operator or a late
	// answer supplies the outcome.
	Pivot bool
	// Together makes this step a group of steps that start at the same time. The group is done when all its members
	// are. It may set only Name and If besides. Members that are being undone for a retry when compensation starts are
	// undone concurrently.
	Together []Step[S]
}

// Retry is a retry policy with exponential backoff. The delay after the nth failure is uniform in [0, min(Cap,
// Base·2^(n-1))). The jitter derives from the command's ID, so it is deterministic.
type Retry struct {
	// Attempts is the number of attempts, including the first. The default is 1 for a step and 5 for an undo.
	Attempts int
	// Base is the upper bound of the first delay. Default 1 s.
	Base time.Duration
	// Cap is the upper bound of every delay. Default 60 s.
	Cap time.Duration
	// Forever retries without limit, and excludes Attempts. It is meant for steps after the pivot.
	Forever bool
}

func (r Retry) policy() retry.Policy {
	return retry.Policy{Attempts: r.Attempts, Base: r.Base, Cap: r.Cap}
}
