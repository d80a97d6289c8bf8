package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// A step can be undone before the saga has heard what its command did. If that command only appends, the undo must run
// exactly if it had an effect, and only once. The first undo is therefore a [flow.Probe], and the functions in this file
// decide after its reply whether another follows. The probe of any other command runs like an ordinary undo.

// undoCondition returns the condition of a step's next undo.
func undoCondition(s *flow.Step) flow.Condition {
	unheard := s.State == flow.Waiting || s.UndoIf == flow.Probe && undoSent(s)
	if unheard && !s.Call && s.Probed < max(1, s.Intent) {
		return flow.Probe
	}
	return ""
}

// hasNoEffect reports whether the step's command is settled, and neither that nor an answer has had an effect.
func (t *transition) hasNoEffect(step *stepPlan, s *flow.Step) bool {
	if step.succeedsOnReply && s.Carried { // only an operator can answer such a step
		return s.Void && !s.Marked
	}
	return s.Probed >= max(1, s.Intent) && s.Void && t.i.Extra[unansweredExtra+s.Name] != ""
}

// onProbed handles the reply to a probe. If the command is stored, the next undo waits for a timer, which fires only after
// the saga has read the command's events. One of them may refuse the step, or hold the answer that the undo needs.
func (t *transition) onProbed(step *stepPlan, s *flow.Step) error {
	t.replaceUndoAfter(0, s)
	name, intent := s.Name, s.Undoes
	stored := t.in.Reply.Code != flow.CodeNotStored
	if stored && !s.Carried { // the command's own reply is late, and will count as a duplicate
		t.in.Origin = flow.Origin{ID: flow.CommandID(t.i.Ref, name, flow.Do, intent), Step: name, Direction: flow.Do, Intent: intent}
		if err := t.onExecuted(step, s); err != nil {
			return err
		}
		s = t.i.Step(name)
	}
	s.Probed = intent
	if stored {
		t.note("waiting", name, "for the events of its command, which is stored; the undo has not run yet")
		return nil
	}
	s.Void = true
	return t.sendUndo(step, s, false)
}
