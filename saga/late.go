package saga

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// The functions in this file handle a late reply (see [flow.CodeLate]), and late successes that no undo resolves.

// wasUndone reports whether an undo was sent for an intent of a step, or for a later one.
func wasUndone(s *flow.Step, intent int) bool { return s.UndoIntent > 0 && intent <= s.Undoes }

// keepsLaterAnswer reports whether the state may hold the answer of a later intent that has not been undone. An undo that
// is built from that state could reverse the later intent.
func keepsLaterAnswer(step *stepPlan, s *flow.Step, intent int) bool {
	answered := s.State == flow.Done || s.Answered || step.foldsResult() && s.Carried
	return intent < s.Intent && !wasUndone(s, s.Intent) && answered && (step.foldsResult() || !step.succeedsOnReply)
}

// onLateReply handles the late reply to a step's command. If the handler has outlasted an undo, the step is undone again.
func (t *transition) onLateReply(step *stepPlan, s *flow.Step) error {
	r, intent := t.in.Reply, t.in.Origin.Intent
	done := r.State == flow.ReplyDone
	completesStep := step.succeedsOnReply
	if step.foldsResult() {
		completesStep = r.ContentType != ""
	}
	switch {
	case wasUndone(s, intent) && !(done && completesStep) && keepsLaterAnswer(step, s, intent):
		t.reportLate(step.name, fmt.Sprintf("attempt %d of %s kept running after its undo, and another undo would use the answer of attempt %d", intent, step.name, s.Intent))
		return nil
	case wasUndone(s, intent) && !(done && completesStep):
		unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
		return t.onSuccess(step, s, intent, answerPlan{outcome: succeeded, fold: unchanged})
	case !done:
		t.fx.Ignored++
		return nil
	case t.compensatesDespite(step):
		t.reportLatePivot(s)
		return nil
	}
	return t.onExecuted(step, s)
}

// compensatesDespite reports whether the step is a pivot that cannot be undone, and compensation has begun.
func (t *transition) compensatesDespite(step *stepPlan) bool {
	return step.pivot && !step.canCompensate() && (t.i.State == flow.Compensating || t.i.State == flow.Compensated)
}

func (t *transition) reportLatePivot(s *flow.Step) {
	t.i.State = flow.Compensating // this reopens an instance that has ended
	s.State = flow.UndoFailed
	s.EndedAt = time.Time{}
	s.Text = "it has succeeded although the saga compensates, and has no undo: reverse it by hand, then mark it as undone"
	t.markStuck(s.Name, flow.CompensationFailed, s.Text)
}

// onIrreversibleSuccess handles the success of a replaced intent of a step that has neither Undo nor NothingToUndo. It
// completes the step. If the later intent has another idempotency key, the effect may exist twice, which is reported.
func (t *transition) onIrreversibleSuccess(step *stepPlan, s *flow.Step, intent int, answer answerPlan, text string) error {
	t.note("late", step.name, text)
	if t.compensatesDespite(step) {
		t.reportLatePivot(s)
		return nil
	}
	completes := t.i.State == flow.Running && s.State != flow.Done && !t.isLeftOut(s) &&
		(t.in.Event == nil || !lacksResult(step, s)) // later steps need the result in the state
	if s.KeyIntent == 0 || intent < s.KeyIntent {
		t.reportLate(step.name, fmt.Sprintf("attempt %d of %s succeeded after another was sent, so it may have taken effect twice", intent, step.name))
	}
	if !completes {
		return nil
	}
	if err := t.fold(answer); err != nil {
		return err
	}
	return t.succeed(step, t.i.Step(step.name), text) // a report may have moved s
}

// reportLate makes the instance stuck because of a late success of a step. The instance continues, but does not end until
// an operator has answered. One that has ended is reopened.
func (t *transition) reportLate(step, cause string) {
	t.reopen()
	t.report(flow.LateStep+step, cause+": check its effect with the provider, and answer this step")
}

// reopen lets an instance that has ended continue.
func (t *transition) reopen() {
	switch t.i.State {
	case flow.Completed:
		t.i.State = flow.Running
	case flow.Compensated:
		t.i.State = flow.Compensating
	}
}

// dismissLate applies an operator's answer to the report of a late success.
func (t *transition) dismissLate(name string) error {
	t.clearStuck(name)
	t.i.Steps = slices.DeleteFunc(t.i.Steps, func(s flow.Step) bool { return s.Name == name })
	t.noteAction(name, "dismissed")
	return t.resume()
}

// onLateReply handles the late reply to a flow's command or call. Only a reaction can build the undo of a command, so
// the instance is stuck if the handler has outlasted an undo and no reaction sends another. It also is if a success
// comes too late for any reaction.
func (m *flowMachine) onLateReply(fx *Effects, o flow.Origin, r flow.Reply) error {
	s := fx.i.Step(o.Step)
	done := r.State == flow.ReplyDone
	switch {
	case s == nil, !done && (o.Direction != flow.Do || !wasUndone(s, o.Intent)):
		fx.fx.Ignored++
		return nil
	case s.Call, o.Direction != flow.Do: // a call that has outlasted its undo is undone again or reported, as after a success
		r.State = flow.ReplyDone
		return m.onReply(fx, o, r)
	}
	givenUp := o.Intent < s.Intent || s.State == flow.Refused && !s.Outlives
	unresolved := wasUndone(s, o.Intent) || flowEnded(fx.i) && givenUp
	if done {
		if err := m.onReply(fx, o, r); err != nil {
			return err
		}
	}
	undoneAgain := slices.ContainsFunc(fx.fx.Commands, func(c flow.Command) bool {
		return c.Step == flow.CommandName(o.Step) && c.Direction == flow.Undo
	})
	if unresolved && !undoneAgain {
		fx.report(flow.LateStep+flow.CommandName(o.Step), "the handler of "+o.Step+" kept running after its command had been undone or given up: "+
			"check its effect with the provider, and answer this step")
	}
	return nil
}

// isLateReport reports whether a step only reports a late success to an operator.
func isLateReport(s flow.Step) bool { return strings.HasPrefix(s.Name, flow.LateStep) }

// isCausedByUndo reports whether one of the step's undos has caused the input event.
func (t *transition) isCausedByUndo(s *flow.Step) bool {
	for intent := s.Undos; intent > 0; intent-- {
		if flow.CommandID(t.i.Ref, s.Name, flow.Undo, intent).String() == t.in.Event.Metadata.CausationID {
			return true
		}
	}
	return false
}
