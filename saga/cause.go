package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// Cause says why an instance compensates. It has no error texts, so a customer may see it.
type Cause struct {
	Kind CauseKind
	// Step is the name of the step that was given up. If a child has given up, it is the step inside that child. It is
	// empty for a cancellation.
	Step string
	// Child is the key of the [Child] around that step, and Item the key of the step's own item. Either may be empty.
	Child, Item string
	// Code is the code with which a handler or function has refused, the type name of a Refused or CancelOn event,
	// [CodeDeadline], [CodeFailed] or [CodeOperator]. It is empty for a [Flow], and for an instance that began to
	// compensate under a release before 1.0.
	Code string
}

// CauseKind is the outcome that `daybook saga why`, the console and the metrics report for a compensated instance.
type CauseKind string

// The kinds of cause. A missed deadline has the code [CodeDeadline]. It is a refusal if the step only waited for an event,
// and a fault if a command has gone unanswered.
const (
	CauseRefusal   = CauseKind(flow.OutcomeRefusal)
	CauseFault     = CauseKind(flow.OutcomeFault)
	CauseCancelled = CauseKind(flow.OutcomeCancelled)
	CauseUnknown   = CauseKind(flow.OutcomeUnknown) // a flow does not show its cause, or an old release has not stored it
)

func causeOf(b flow.Blame, nesting flow.Nesting) Cause {
	step, child, item := b.Place(nesting)
	return Cause{Kind: CauseKind(b.Outcome), Step: step, Child: child, Item: item, Code: b.Code}
}
