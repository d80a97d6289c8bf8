package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// reportEnd records how a step has ended, unless it was given up before. A step that is in progress when compensation
// starts has no end of its own, nor has a child. Call it before changing the state of the step or the instance.
func (t *transition) reportEnd(s *flow.Step, result flow.Result, text string) {
	if t.i.State == flow.Running && s.State != flow.Refused && s.Kind != flow.KindChild {
		t.endStep(s.Name, flow.Do, result, text)
	}
}

// blame records why the instance or child is about to compensate. The first cause stays: after an item was refused, it
// compensates whatever follows.
func (t *transition) blame(cause flow.Blame) {
	switch {
	case t.i.Extra[t.settleKey()] != "":
	case t.isChild():
		t.i.GiveUp(t.seq.name, cause)
	default:
		t.i.SetBlame(cause)
		if t.m.onCompensation != nil {
			t.i.Data = t.m.onCompensation(t.i.Data, causeOf(cause, t.m.nesting))
		}
	}
}

// codeOf returns the code of a step that the input makes the process give up. text is the step's stored text.
func (t *transition) codeOf(step *stepPlan, result flow.Result, text string) string {
	switch a, r := t.in.Action, t.in.Reply; {
	case result != flow.StepRefused:
		return CodeFailed
	case step.answers[text].outcome == refused: // the text is an event's type
		return text
	case a != nil && a.Event != nil:
		return a.Event.Type
	case a != nil:
		return CodeOperator
	case r != nil && r.State == flow.ReplyRefused:
		return r.Code
	}
	return CodeFailed // its command has expired
}

// missDeadline records the end of a step before the pivot that has reached its deadline.
func (t *transition) missDeadline(step *stepPlan, s *flow.Step, text string) {
	result := deadlineResult(step, s)
	t.reportEnd(s, result, text)
	t.blame(flow.Blame{Outcome: result.Outcome(), Step: step.name, Code: CodeDeadline})
}

// deadlineResult classifies a missed deadline. That of a [Wait] is a business rule, such as the time that a customer has
// to pay. Any other step has sent a command and got no answer.
func deadlineResult(step *stepPlan, s *flow.Step) flow.Result {
	switch {
	case step.does == flow.KindWait:
		return flow.StepRefused
	case s.State == flow.Waiting && s.Carried:
		return flow.StepUnanswered
	}
	return flow.StepTimedOut
}
