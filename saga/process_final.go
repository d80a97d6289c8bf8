package saga

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// finish sends the final command. If there is none, or it has already been executed, finish ends the instance.
func (t *transition) finish(state flow.State) error {
	if t.isChild() {
		t.endChild(state)
		return nil
	}
	name := string(state)
	if s := t.i.Step(name); s != nil {
		if s.State == flow.Done {
			t.end(state)
		}
		return nil // the command was sent before a late answer reopened compensation
	}
	if !t.finalCommand(name).isSet() {
		t.end(state)
		return nil
	}
	t.i.Steps = append(t.i.Steps, flow.Step{Name: name, BeganAt: t.now})
	return t.sendFinal(t.i.Step(name))
}

func (t *transition) finalCommand(name string) commandPlan {
	switch name {
	case string(flow.Completed):
		return t.m.completed
	case flow.CancelRefusedStep:
		return t.m.cancelRefused
	}
	return t.m.compensated
}

func (t *transition) sendFinal(s *flow.Step) error {
	return t.send(s, flow.End, t.finalCommand(s.Name), Retry{})
}

func (t *transition) onFinalReply(text string) error {
	s := t.i.Step(t.in.Origin.Step)
	if s != nil && s.State != flow.Done && t.in.Reply.State == flow.ReplyDone { // of any attempt, however late
		if t.in.Origin.Intent != s.Intent {
			t.fx.Closed = append(t.fx.Closed, flow.CommandID(t.i.Ref, s.Name, flow.End, s.Intent))
		}
		t.endByReply(text)
		return t.completeFinal(s, flow.ExecutedText)
	}
	if s == nil || t.in.Origin.Intent != s.Intent || s.State != flow.Waiting {
		t.fx.Ignored++
		return nil
	}
	if t.i.State == flow.Completed {
		t.i.State = flow.Running // only a running instance can retry CancelRefused, or be stuck
	}
	switch t.in.Reply.State {
	case flow.ReplyRefused:
		t.endByReply(text)
		s.State = flow.Refused
		s.Text = text
		s.KeyIntent = 0
		t.note("refused", s.Name, text)
		t.markStuck(s.Name, flow.DeadLetter, text)
	default:
		t.retryIndefinitely(s, flow.End, text, "sends the final command again")
	}
	return nil
}

// completeFinal records that a final command was executed, and ends the instance if nothing else is left.
func (t *transition) completeFinal(s *flow.Step, text string) error {
	s.State = flow.Done
	s.EndedAt = t.now
	s.Text = ""
	s.Carried = true
	t.cancelRetries(s)
	t.clearStuck(s.Name)
	t.note("answered", s.Name, text)
	if s.Name == flow.CancelRefusedStep {
		return t.advance()
	}
	for n := range t.i.Steps {
		other := &t.i.Steps[n]
		if t.seq.declared(other.Name) != nil && t.i.State == flow.Compensating && needsUndo(other) {
			return nil // a step that succeeded late must be undone before the instance ends
		}
	}
	t.end(flow.State(s.Name))
	return nil
}

// needsUndo reports whether compensation has yet to finish undoing a step.
func needsUndo(s *flow.Step) bool {
	return s.State != flow.Refused && s.State != flow.Skipped && s.State != flow.Undone
}

// hasLateWork reports whether the instance has yet to undo a step that was left out, or reports a late success.
func (t *transition) hasLateWork() bool {
	return t.undoesLeftOut() || slices.ContainsFunc(t.i.Steps, isLateReport)
}

// end ends the instance, unless it has late work, or has yet to refuse a cancellation.
func (t *transition) end(state flow.State) {
	if owesCancelRefusal(t.i) || t.hasLateWork() {
		return
	}
	t.i.State = state
	t.cancelAllTimers()
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		t.clearStuck(s.Name)
		if t.m.declared(s.Name) == nil && s.Name != string(state) && state == flow.Compensated && s.State != flow.Skipped {
			s.State, s.EndedAt = flow.Undone, t.now // the entry of a group
		}
	}
	t.note(string(state), "", "")
}
