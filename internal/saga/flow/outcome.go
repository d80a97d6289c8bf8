package flow

import "strings"

// Result says how a step or its undo has ended.
type Result int

// The results. Those after the first two give the outcome [OutcomeFault].
const (
	StepSucceeded Result = iota + 1
	StepRefused          // also a wait for an outside event that has reached its deadline
	StepFailed
	StepTimedOut
	StepUnanswered // its command was executed, but the event that answers it has not come by the deadline
)

// StepEnd is the end of a step or of its undo. An attempt that will be repeated is no end.
type StepEnd struct {
	Step   string // without an item, and followed by [UndoSuffix] for an undo
	Result Result
	Text   string // the stored reason of a fault
}

// UndoSuffix follows the name of a step in [StepEnd.Step] if its undo has ended.
const UndoSuffix = "/undo"

// The codes of a failed command that gave no answer in time. They are stored.
const (
	CodeTimeout    = "timeout"
	CodeTargetHung = "target_hung"
)

// StepResult classifies the reply.
func (r *Reply) StepResult() Result {
	switch {
	case r.State == ReplyDone:
		return StepSucceeded
	case r.State == ReplyRefused:
		return StepRefused
	case r.State == ReplyExpired, r.Code == CodeTimeout, r.Code == CodeTargetHung:
		return StepTimedOut
	}
	return StepFailed
}

// Outcome says why an instance has ended. The values are stored.
type Outcome string

// The outcomes. All but the first belong to the state [Compensated].
const (
	OutcomeCompleted Outcome = "completed"
	OutcomeRefusal   Outcome = "refusal"
	OutcomeFault     Outcome = "fault"
	OutcomeCancelled Outcome = "cancelled"
	OutcomeUnknown   Outcome = "unknown"
)

// Outcome returns the outcome of an instance that compensates because a step has this result.
func (r Result) Outcome() Outcome {
	if r == StepRefused {
		return OutcomeRefusal
	}
	return OutcomeFault
}

// OutcomeExtra is the entry of Instance.Extra that says why the instance compensates; see [Outcome.At]. It is stored, and
// is set only once the cause is final. Releases that do not know the entry keep it.
const OutcomeExtra = "outcome:"

// At returns the stored form of an outcome and of the step that caused it, which may be empty. It omits the step's item,
// so it holds no text of the application's users.
func (o Outcome) At(step string) string {
	step, _ = SplitItem(step)
	return strings.TrimSpace(string(o) + " " + step)
}

// blameExtra is the entry of Instance.Extra that has the rest of a process's [Blame]: the stored name of the step, and on a
// second line the code. Flows and the instances of earlier releases lack it.
const blameExtra = "blame:"

// SetBlame records why a process compensates.
func (i *Instance) SetBlame(b Blame) {
	i.Extra[OutcomeExtra] = b.Outcome.At(b.Step)
	i.Extra[blameExtra] = b.Step + "\n" + b.Code
}

// BlameOf returns why an instance compensates. It is zero for one that does not.
func BlameOf(state State, extra map[string]string) (b Blame) {
	if state != Compensating && state != Compensated {
		return Blame{}
	}
	b.Outcome, b.Step = OutcomeOf(Compensated, extra)
	if rest, ok := extra[blameExtra]; ok {
		b.Step, b.Code, _ = strings.Cut(rest, "\n")
	}
	return b
}

// Place returns the declared step that is blamed, the key of the child around it, and its item.
func (b Blame) Place(n Nesting) (step, child, item string) {
	step, child, item = n.Split(b.Step)
	return step, UnescapeKey(child), item
}

// SplitOutcome reverses [Outcome.At].
func SplitOutcome(stored string) (_ Outcome, step string) {
	outcome, step, _ := strings.Cut(stored, " ")
	return Outcome(outcome), step
}

// OutcomeOf returns the outcome of an instance and the step that caused it. Both are empty until the instance has ended.
func OutcomeOf(state State, extra map[string]string) (_ Outcome, step string) {
	switch {
	case state == Completed:
		return OutcomeCompleted, ""
	case state != Compensated:
		return "", ""
	case extra[OutcomeExtra] == "":
		return OutcomeUnknown, ""
	}
	return SplitOutcome(extra[OutcomeExtra])
}

// OutcomeSQL is [OutcomeOf] for a row s of the table sagas, in the form of [Outcome.At]. It searches the JSON text, because
// parsing is slow and rejects \u0000. A string cannot imitate the entry, because its quotes are escaped.
const OutcomeSQL = `CASE s.state WHEN 'completed' THEN 'completed' WHEN 'compensated' THEN coalesce(substring(
  encode(substring(s.progress FROM position('"` + OutcomeExtra + `":"'::bytea IN s.progress) - 1 FOR 80), 'escape')
  FROM '^[{,]"` + OutcomeExtra + `":"([^"]+)"'), 'unknown') ELSE '' END`
