package saga

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// Progress is the state of an instance and how far it has come, as daybook.ReadSaga returns it. Apart from State, it has
// no payloads and no error texts; admin.Explain has those for operators.
type Progress[S any] struct {
	// State is the instance's state. Its personal fields are decrypted, or erased if their subject was forgotten.
	State S
	// Status is Running, Compensating, Completed or Compensated.
	Status Status
	// Cause says why the instance is compensating or compensated. Otherwise it is zero.
	Cause Cause
	// Stuck reports that the instance needs an operator, by the rule of `daybook status`. For example, its event or reply
	// is a dead letter, or a step without a deadline has had no answer for an hour.
	Stuck bool
	// Delayed reports that the instance is paused, or has inputs that it could not apply yet. The other fields do not
	// reflect those inputs.
	Delayed bool
	// CancelPending reports that a request to cancel waits for the outcome of the pivot, and CancelRefused that it came
	// too late. A request that came in time shows in Status. See [Process.CancelOn].
	CancelPending, CancelRefused bool
	// Steps lists all steps of a [Process] in the order of its definition, without the final commands. For a [Flow], it
	// has the latest command of each name, in the order in which the names were first used.
	Steps []StepProgress
	// Timers has the due times of a [Flow]'s timers, by name.
	Timers map[string]time.Time
	// Run counts the runs of the key from 1. Version is the version of the definition.
	Run, Version int
	// StartedAt and EndedAt are in UTC, like all times here. EndedAt is zero until the instance has ended.
	StartedAt, EndedAt time.Time
}

// End is an instance that is completed, compensated or stuck, as daybook.AwaitSaga returns it. If Stuck is set, Status
// says only how far it has come.
type End[S any] struct {
	Progress[S]
	// Token covers all that was committed before the end was read, and so all that the instance's commands wrote. Pass
	// it to the read of a view.
	Token eventstore.Token
}

// StepProgress is the progress of a step, or of one of its items.
type StepProgress struct {
	// Name is the step's name or the item's key.
	Name   string
	Status Status
	// Code is the code with which the handler or function has refused, such as the argument of bus.Refuse. It is empty
	// for a Refused event. A child that has given up has the code of its OnRefusal, unless it has missed a deadline.
	Code string
	// TimedOut reports that the step has missed its deadline, or is optional and was given up before it.
	TimedOut bool
	// Awaits has the sorted names of the event types that would end a waiting [Wait].
	Awaits []string
	// Until is the deadline of a waiting [Wait], or the end of a waiting [Until].
	Until time.Time
	// Items has the items of a step with Each once it has started, or the members of a Together group. The step is
	// refused, failed or compensating as soon as one of them is. It is left out if all of them are.
	//
	// The Items of a child are its steps, in the order of the definition. A child is a step with Steps, or an item of a
	// [Child].
	//
	// In a Flow, it has the commands of a name that have an [Item], named by that. The step describes the latest.
	Items []StepProgress
	// StartedAt is zero until the step has started.
	StartedAt time.Time
}

// Status says how far an instance or a step has come.
type Status string

// The statuses of instances and steps.
const (
	Running      Status = "running" // includes the waits between attempts
	Completed    Status = "completed"
	Compensating Status = "compensating"
	Compensated  Status = "compensated" // a step is undone, or had nothing to undo
)

// The further statuses of steps.
const (
	NotStarted Status = "not started"
	Skipped    Status = "skipped" // its condition was false
	Waiting    Status = "waiting" // a Wait or an Until has started
	Refused    Status = "refused"
	LeftOut    Status = "left out" // it is optional, and was refused or has missed its deadline
	Failed     Status = "failed"   // it was given up without a refusal
	Closed     Status = "closed"   // a flow ended before it had the result of this command, which may have run
)
