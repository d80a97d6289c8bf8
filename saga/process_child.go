package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// A child runs on the same transitions as its process. While one of them works on a child, transition.seq has the child's
// steps, and Instance.State is the state of the child. [transition.inChild] keeps that state in the child's entry.

// childState returns the state of a child with the given entry. One that is done still runs, because it may have to undo
// a step that it has left out.
func childState(entry *flow.Step) flow.State {
	switch entry.State {
	case flow.Undoing:
		return flow.Compensating
	case flow.Undone:
		return flow.Compensated
	}
	return flow.Running
}

func (t *transition) isChild() bool { return t.seq.name != "" }

// childWith returns the step or item of this sequence that contains a stored step, or nil if none does.
func (t *transition) childWith(name string) *stepPlan {
	for name = t.m.childAround(name); name != ""; name = t.m.childAround(name) {
		if child := t.seq.plan(name); child != nil {
			return child
		}
	}
	return nil
}

// within returns the transition for the steps of a child, in the state of t.
func (t *transition) within(child *stepPlan) *transition {
	return &transition{recorder: t.recorder, m: t.m, seq: t.seq.childOf(child)}
}

// viewOf returns a transition with the sequence and the state that apply to a stored step. It must only be read.
func (t *transition) viewOf(name string) *transition {
	child := t.childWith(name)
	if child == nil || t.i.Step(child.name) == nil {
		return t
	}
	view := t.within(child)
	view.recorder = &recorder{i: new(*t.i), in: t.in, now: t.now}
	view.i.State = childState(t.i.Step(child.name))
	return view.viewOf(name)
}

// at calls f in the sequence that has a stored step. The sequences around it then continue.
func (t *transition) at(name string, f func(*transition) error) error {
	child := t.childWith(name)
	if child == nil || t.i.Step(child.name) == nil {
		return f(t)
	}
	return t.continueAfter(child, func(c *transition) error { return c.at(name, f) })
}

// continueAfter calls f in a child that has started, and then lets this sequence continue.
func (t *transition) continueAfter(child *stepPlan, f func(*transition) error) error {
	if err := t.inChild(child, f); err != nil {
		return err
	}
	if undoing(t.i.Step(child.name)) || !t.isChild() && t.hasLateWork() {
		t.reopen()
	}
	return t.resume()
}

func (t *transition) resume() error {
	if t.i.State == flow.Compensating {
		return t.undoNext()
	}
	return t.advance()
}

// inChild calls f with the steps and the state of a child, and records the result in its entry. The caller resumes this
// sequence. Pointers to steps are invalid afterwards.
func (t *transition) inChild(child *stepPlan, f func(*transition) error) error {
	if !t.hasPart(child) {
		return t.missingPartError(child.name)
	}
	outer := t.i.State
	wasRunning := t.i.Step(child.name).State == flow.Waiting
	t.i.State = childState(t.i.Step(child.name))
	c := t.within(child)
	err := f(c)
	if err == nil {
		err = c.compensateIfSettled()
	}
	inner := t.i.State
	t.i.State = outer
	if err != nil || inner == flow.Running {
		return err
	}
	switch s := t.i.Step(child.name); {
	case inner == flow.Completed && wasRunning:
		t.markDone(child, s, "its steps are done")
		return nil
	case inner == flow.Completed:
		return nil
	case inner == flow.Compensating:
		s.State = flow.Undoing
	case s.State != flow.Undone:
		s.State, s.EndedAt = flow.Undone, t.now
		t.note("undone", child.name, "its steps are undone")
	}
	if wasRunning && outer == flow.Running {
		return t.onChildGivesUp(child)
	}
	return nil
}

// onChildGivesUp handles a child that has begun to compensate by itself.
func (t *transition) onChildGivesUp(child *stepPlan) error {
	cause, _ := flow.GaveUp(t.i.Extra, child.name)
	t.foldRefusal(child, cause.Code)
	if !child.optional {
		t.blame(cause)
		return t.compensate("")
	}
	t.i.LeaveOut(child.name, flow.Omission{TimedOut: cause.Code == CodeDeadline, Code: cause.Code})
	t.note(flow.LeftOutEntry, child.name, "it has given up at "+cause.Step)
	return nil
}

// endChild is [transition.end] for a child, which has no final commands and shares the timers of its instance.
func (t *transition) endChild(state flow.State) {
	t.i.State = state
	if state != flow.Compensated {
		return
	}
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		if !t.seq.owns(s.Name) {
			continue
		}
		t.clearStuck(s.Name)
		if t.seq.declared(s.Name) == nil && s.State != flow.Skipped {
			s.State, s.EndedAt = flow.Undone, t.now // the entry of a group
		}
	}
}

// stopChildren makes the running children of this sequence compensate, together with the rest of their step or group.
func (t *transition) stopChildren() error {
	for n := range t.i.Steps {
		s := t.i.Steps[n]
		if s.Kind != flow.KindChild || s.State != flow.Waiting && s.State != flow.Undoing || !t.seq.owns(s.Name) {
			continue
		}
		// A child that was left out has no bearing on its siblings, which may belong to an earlier step.
		if !t.isLeftOut(&s) {
			if err := t.undoSiblings(t.seq.plan(s.Name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// undoSiblings starts to undo a step, and all other items of its step or members of its group.
func (t *transition) undoSiblings(step *stepPlan) error {
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		if s.State != flow.Done && s.State != flow.Waiting {
			continue
		}
		other := t.seq.plan(s.Name)
		if other == nil || other.name != step.name && (step.group == "" || other.group != step.group) {
			continue
		}
		if err := t.startUndo(other, s); err != nil {
			return err
		}
	}
	return nil
}

// hasPart reports whether the state has what a child needs. Only the item of a [Child] needs anything.
func (t *transition) hasPart(child *stepPlan) bool {
	if child.item == "" {
		return true
	}
	_, ok := child.child.part.get(t.i.Data, flow.UnescapeKey(child.item))
	return ok
}

// checkParts fails if a function has removed the state of a child that has started.
func (t *transition) checkParts() error {
	if !t.m.hasParts {
		return nil
	}
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		if s.Kind != flow.KindChild {
			continue
		}
		step, _, item := t.m.nesting.Split(s.Name)
		if child := t.m.steps[step]; item != "" && child != nil && child.child != nil && !t.hasPart(child.forItem(item)) {
			return t.missingPartError(s.Name)
		}
	}
	return nil
}

func (t *transition) missingPartError(child string) error {
	return fmt.Errorf("saga: %s: the entry of child %q was deleted from the map of its Child, but a late undo needs it: "+
		"keep the entry, and record in another field that the child is left out", t.i.Ref, child)
}
