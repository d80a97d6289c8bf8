package saga

import (
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// The functions in this file handle a late reply; see [flow.CodeLate].

// wasUndone reports whether an undo was sent for an intent of a step, or for a later one.
func wasUndone(s *flow.Step, intent int) bool { return s.UndoIntent > 0 && intent <= s.Undoes }

// onLateReply handles the late reply to a step's command. If the handler has outlasted an undo, the step is undone again.
func (t *transition) onLateReply(step *stepPlan, s *flow.Step) error {
	r, intent := t.in.Reply, t.in.Origin.Intent
	done := r.State == flow.ReplyDone
	completesStep := step.succeedsOnReply
	if step.foldsResult() {
		completesStep = r.ContentType != ""
	}
	switch {
	case wasUndone(s, intent) && !(done && completesStep):
		unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
		return t.onSuccess(step, s, intent, answerPlan{outcome: succeeded, fold: unchanged})
	case !done:
		t.fx.Ignored++
		return nil
	case step.pivot && !step.undo.isSet() && step.nothingToUndo == "" && (t.i.State == flow.Compensating || t.i.State == flow.Compensated):
		t.i.State = flow.Compensating // this reopens an instance that has ended
		s.State = flow.UndoFailed
		s.EndedAt = time.Time{}
		s.Text = "it succeeded after the saga had begun to compensate, and has no undo: reverse it by hand, then mark it as undone"
		t.markStuck(step.name, flow.CompensationFailed, s.Text)
		return nil
	}
	return t.onExecuted(step, s)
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
	undoneAgain := slices.ContainsFunc(fx.fx.Commands, func(c flow.Command) bool { return c.Step == o.Step && c.Direction == flow.Undo })
	if unresolved && !undoneAgain {
		fx.report(lateStep+o.Step, "the handler of "+o.Step+" kept running after its command had been undone or given up: "+
			"check its effect with the provider, and answer this step")
	}
	return nil
}

// reportsLateReply reports whether a step of a flow is stuck because of a late reply. An ending does not clear that.
func reportsLateReply(i *flow.Instance, s *flow.Step) bool {
	return strings.HasPrefix(s.Name, lateStep) && isStuck(i, s)
}
