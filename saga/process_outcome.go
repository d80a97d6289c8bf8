package saga

import "github.com/daybook-go/daybook/internal/flow"

// reportEnd records how a step has ended, unless it was given up before. A step that is in progress when compensation
// starts has no end of its own. Call it before changing the state of the step or the instance.
func (t *transition) reportEnd(s *flow.Step, result flow.Result, text string) {
	if t.i.State == flow.Running && s.State != flow.Refused {
		t.endStep(s.Name, flow.Do, result, text)
	}
}

// blame records why the instance is about to compensate. The first cause stays: after an item was refused, the instance
// compensates whatever follows.
func (t *transition) blame(outcome flow.Outcome, step string) {
	if t.i.Extra[settleExtra] == "" {
		t.i.Extra[flow.OutcomeExtra] = outcome.At(step)
	}
}

// missDeadline records the end of a step before the pivot that has reached its deadline.
func (t *transition) missDeadline(step *stepPlan, s *flow.Step, text string) {
	result := deadlineResult(step, s)
	t.reportEnd(s, result, text)
	t.blame(result.Outcome(), step.name)
}

// deadlineResult classifies a missed deadline. That of a [Wait] is a business rule, such as the time that a customer has
// to pay. Any other step has sent a command and got no answer.
func deadlineResult(step *stepPlan, s *flow.Step) flow.Result {
	switch {
	case step.kind == flow.KindWait:
		return flow.StepRefused
	case s.State == flow.Waiting && s.Carried:
		return flow.StepUnanswered
	}
	return flow.StepTimedOut
}
