package saga

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Prefixes of a Process's keys in Instance.Extra. A step name follows each. They are stored, and must not change.
const (
	earlyExtra  = flow.EarlyExtra // an answer matched by key that arrived before the step started
	lateExtra   = "late:"         // a success arrived while the step was being undone, so it must be undone again
	reasonExtra = "why:"          // the stuck reason to report once a step after the pivot has been undone
)

// compensate starts compensation. If first is not empty, it names a step with an unknown outcome, which is undone
// first.
func (t *transition) compensate(first string) error {
	t.i.State = flow.Compensating
	t.stopSettling()
	if err := t.takeEarlySuccesses(); err != nil {
		return err
	}
	scheduleUndo := func(s *flow.Step) {
		s.State, s.Place = flow.Waiting, t.nextPlace()
		t.cancelStepTimers(t.seq.plan(s.Name), s)
		t.clearStuck(s.Name)
	}
	for n := range t.i.Steps {
		s := &t.i.Steps[n]
		if s.Kind == flow.KindChild || !t.seq.owns(s.Name) {
			continue
		}
		step := t.seq.plan(s.Name)
		if step == nil && s.State == flow.Waiting {
			s.State = flow.Undoing // a group has no commands of its own
		}
		if s.Kind == flow.KindEach {
			t.clearStuck(s.Name)
		}
		if step == nil || s.Name == first {
			continue
		}
		switch s.State {
		case flow.Waiting:
			if step.onlyWaits() {
				t.abandonWait(step, s)
			} else {
				scheduleUndo(s)
			}
		case flow.RetryLater:
			if s.State = flow.Refused; undoSent(s) {
				s.State = flow.Undone
			}
			s.EndedAt = t.now
			t.closeStep(step, s)
		case flow.Undoing, flow.UndoLater, flow.UndoFailed:
			s.Again = false
			if step.hasDeadline() {
				t.cancelTimers(s.Name + deadlineTimer)
			}
		}
	}
	if s := t.i.Step(first); s != nil {
		scheduleUndo(s)
	}
	if err := t.stopChildren(); err != nil {
		return err
	}
	return t.undoNext()
}

// nextPlace returns the next number in the order of completion.
func (t *transition) nextPlace() int {
	last := 0
	for _, s := range t.i.Steps {
		last = max(last, s.Place)
	}
	return last + 1
}

// undoNext undoes the most recently completed step, with all its items, unless an undo is in progress. It finishes the
// instance or child when no step is left.
func (t *transition) undoNext() error {
	for t.i.State == flow.Compensating {
		var next *flow.Step
		for n := range t.i.Steps {
			s := &t.i.Steps[n]
			if t.seq.declared(s.Name) == nil || t.isLeftOut(s) {
				continue
			}
			switch s.State {
			case flow.Undoing, flow.UndoLater, flow.UndoFailed:
				return nil
			case flow.Done, flow.Waiting:
				if next == nil || s.Place > next.Place {
					next = s
				}
			}
		}
		if t.awaitsLeftOut(next) {
			return nil
		}
		if next == nil {
			return t.finish(flow.Compensated)
		}
		var err error
		if step := t.seq.plan(next.Name); step.item != "" && (step.undo.isSet() || step.child != nil) || t.seq.hasChildIn(step.group) {
			err = t.undoSiblings(step)
		} else {
			err = t.startUndo(step, next)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// startUndo starts to undo a step or child that compensation has reached. Pointers to steps are invalid afterwards.
func (t *transition) startUndo(step *stepPlan, s *flow.Step) error {
	switch {
	case step.child != nil:
		return t.inChild(step, func(c *transition) error { return c.compensate("") })
	case step.undo.isSet():
		return t.sendUndo(step, s, true)
	}
	t.endWithoutUndo(step, s)
	return nil
}

// endWithoutUndo marks a step that has no Undo as undone.
func (t *transition) endWithoutUndo(step *stepPlan, s *flow.Step) {
	s.State, s.EndedAt = flow.Undone, t.now
	t.closeStep(step, s)
	t.note("undone", step.name, "nothing to undo: "+cmp.Or(step.nothingToUndo, "it has no Undo"))
}

// sendUndo sends a step's undo with a new intent. If restart is set, it also resets the undo's attempts and deadline.
func (t *transition) sendUndo(step *stepPlan, s *flow.Step, restart bool) error {
	if t.hasNoEffect(step, s) {
		return t.onUndone(step, s, "nothing to undo: its command has had no effect")
	}
	if t.i.Extra[lateResultExtra+s.Name] != "" {
		s.UndoIf = undoCondition(s)
		t.repeatUndo(s, restart)
		return nil
	}
	state, err := t.stateForUndo(step)
	if err != nil {
		return err
	}
	return t.sendUndoFrom(state, step, s, restart)
}

// sendUndoFrom is sendUndo with the state from which the undo is built.
func (t *transition) sendUndoFrom(state any, step *stepPlan, s *flow.Step, restart bool) error {
	if s.State == flow.Waiting && !s.Answered {
		t.i.Extra[unansweredExtra+s.Name] = "1"
	}
	s.UndoIf = undoCondition(s)
	t.cancelRetries(s)
	s.Undos++
	s.UndoIntent = s.Undos
	s.Undoes, s.KeyIntent = max(1, s.Intent), 0
	s.State, s.SentAt = flow.Undoing, t.now
	if restart {
		t.restartUndo(s)
	}
	sent, err := t.addUndoCommand(step, s.UndoIntent, s.Undoes, s.UndoAttempts, s.UndoIf, state)
	if err != nil {
		return err
	}
	s.Sent = sent
	t.closeDo(step.name, s.Undoes)
	if step.hasDeadline() && (t.i.State != flow.Running || step.renewsDeadline() || step.afterPivot && !s.Again) {
		t.cancelTimers(step.name + deadlineTimer)
	}
	return nil
}

// restartUndo resets the attempts and the deadline of a step's undo.
func (t *transition) restartUndo(s *flow.Step) {
	s.UndoAttempts = 0
	delete(t.i.Extra, lateExtra+s.Name)
	t.setUndoDeadline(s)
}

func (t *transition) setUndoDeadline(s *flow.Step) {
	t.setTimer(flow.Timer{Name: s.Name + undoDeadlineTimer, After: t.m.undoDeadline, Description: "reports that " + s.Name + " is not undone"})
}

// addUndoCommand records the undo for the command with intent undoes, built from state, and returns its description.
// failed is the number of earlier attempts.
func (t *transition) addUndoCommand(step *stepPlan, intent, undoes, failed int, condition flow.Condition, state any) (string, error) {
	sent, err := t.addPlanned(flow.Command{
		Step: step.name, Direction: flow.Undo, Intent: intent, Undoes: flow.CommandID(t.i.Ref, step.name, flow.Do, undoes),
		Retry: t.m.undoRetry.remaining(failed), UndoIf: condition,
	}, step.undo, state, t.keyIntentOf(step.name, undoes))
	if err == nil {
		t.note("undo", step.name, sent)
	}
	return sent, err
}

func (t *transition) onUndoReply(step *stepPlan, s *flow.Step, text string) error {
	if t.i.Extra[sideUndoExtra(step.name, t.in.Origin.Intent)] != "" {
		t.onSideUndoReply(step, text)
		return nil
	}
	if t.in.Origin.Intent == s.UndoIntent && t.in.Reply.AnswersProbe() && undoing(s) {
		return t.onProbed(step, s)
	}
	if t.in.Origin.Intent == s.UndoIntent && s.ReplacesUndo() {
		return t.sendUndo(step, s, false)
	}
	if t.in.Origin.Intent != s.UndoIntent || s.State != flow.Undoing {
		t.fx.Ignored++
		return nil
	}
	switch t.in.Reply.State {
	case flow.ReplyDone:
		t.endByReply(text)
		return t.onUndone(step, s, text)
	case flow.ReplyRefused:
		return t.giveUpUndo(step, s, "undoing was "+text) // text starts with "refused"
	}
	s.UndoAttempts += t.attemptsUsed()
	s.Text = text
	if r := t.m.undoRetry; t.failedPermanently() || !r.Forever && s.UndoAttempts >= cmp.Or(r.Attempts, defaultUndoAttempts) {
		// Package flow decodes this stored text.
		return t.giveUpUndo(step, s, fmt.Sprintf("undoing failed %d times, at last: %s", s.UndoAttempts, text))
	}
	s.State = flow.UndoLater
	wait := retryDelay(t.m.undoRetry, s.UndoAttempts, flow.CommandID(t.i.Ref, step.name, flow.Undo, s.UndoIntent))
	t.setTimer(flow.Timer{Name: step.name + flow.UndoTimer, After: wait, Description: "undoes " + step.name + " again"})
	t.note("failed", step.name, flow.UndoPrefix+text)
	t.note("retry", step.name, fmt.Sprintf("undo attempt %d follows in %v", s.UndoAttempts+1, wait))
	return nil
}

func (t *transition) giveUpUndo(step *stepPlan, s *flow.Step, text string) error {
	if t.i.Extra[lateExtra+s.Name] != "" && t.i.Extra[unansweredExtra+s.Name] != "" { // it may have come before the effect
		t.note("failed", step.name, flow.UndoPrefix+text)
		return t.sendUndo(step, s, true)
	}
	t.endByReply(text)
	s.State, s.Text = flow.UndoFailed, text
	t.cancelRetries(s)
	t.cancelTimers(step.name + undoDeadlineTimer)
	t.markStuck(step.name, flow.CompensationFailed, text)
	return nil
}

// onUndone continues after a step was undone: it repeats the undo, retries the step, undoes the next step, or reports
// the step as stuck.
func (t *transition) onUndone(step *stepPlan, s *flow.Step, text string) error {
	t.cancelRetries(s)
	t.cancelTimers(step.name + undoDeadlineTimer)
	t.clearStuck(step.name)
	t.note("undone", step.name, text)
	if _, late := t.i.Extra[lateExtra+step.name]; late {
		return t.sendUndo(step, s, true)
	}
	delete(t.i.Extra, unansweredExtra+s.Name)
	for n := range t.lateEvents(s.Name) {
		delete(t.i.Extra, lateEventKey(s.Name, n))
	}
	if code, ok := t.i.Extra[refusedExtra+s.Name]; ok {
		return t.onRefusalUndone(step, s, code)
	}
	if t.i.State == flow.Running && s.Again {
		s.Again = false
		t.scheduleRetry(step, s)
		return nil
	}
	s.State, s.EndedAt = flow.Undone, t.now
	if t.i.State != flow.Running {
		return t.undoNext()
	}
	if t.isLeftOut(s) {
		return t.advance()
	}
	reason := cmp.Or(t.i.Extra[reasonExtra+step.name], flow.DeadLetter)
	// Package flow decodes this stored text.
	t.markStuck(step.name, reason, "it is undone, and was tried as often as it may be: "+s.Text)
	return nil
}

// onLateSuccess handles the success of a step that was refused, has been undone or is being undone. It applies the
// answer to the state and undoes the step again, so that the undo is built from the new state.
func (t *transition) onLateSuccess(step *stepPlan, s *flow.Step, answer answerPlan) error {
	if err := t.fold(answer); err != nil {
		return err
	}
	t.note("late", step.name, fmt.Sprintf("%s, when the step was %s", t.successText(), s.State))
	if t.compensatesDespite(step) {
		t.reportLatePivot(s)
	}
	if !step.undo.isSet() {
		return nil
	}
	switch s.State {
	case flow.Undoing, flow.UndoLater, flow.UndoFailed:
		return t.renewUndo(step, s)
	case flow.RetryLater:
		s.Again = true
		return t.sendUndo(step, s, true)
	default:
		t.withdrawUndo(s)
		if t.i.State == flow.Running {
			return t.sendUndo(step, s, true)
		}
		t.i.State = flow.Compensating // this reopens an instance that has ended
		s.State, s.Place, s.EndedAt = flow.Done, t.nextPlace(), time.Time{}
		return t.undoNext()
	}
}

// onSupersededSuccess handles the success of an intent that a later one has replaced. That intent was undone or
// reported as failed, so the external system's earlier report was wrong, and another undo is sent immediately. The
// answer is used only to build that undo: the instance's state follows the later intent.
func (t *transition) onSupersededSuccess(step *stepPlan, s *flow.Step, intent int, answer answerPlan) error {
	text := fmt.Sprintf("%s of attempt %d, when the step was %s", t.successText(), intent, s.State)
	if !step.canCompensate() {
		return t.onIrreversibleSuccess(step, s, intent, answer, text)
	}
	if !step.undo.isSet() {
		t.ignore(step.name, text)
		return nil
	}
	t.note("late", step.name, text)
	state, err := t.m.copyState(t.i.Data)
	if err != nil {
		return err
	}
	if state, err = answer.fold(state, t.in.Payload, t.in.Event); err != nil {
		return err
	}
	s.Undos++
	t.i.Extra[sideUndoExtra(step.name, s.Undos)] = "1"
	_, err = t.addUndoCommand(step, s.Undos, intent, 0, "", state)
	return err
}

// sideUndoExtra returns the entry of Instance.Extra that is set while the undo of a replaced intent has no result. The
// entry is stored, so its name must not change.
func sideUndoExtra(step string, undo int) string { return "undo:" + step + "/" + strconv.Itoa(undo) }

// onSideUndoReply handles the result of the undo of a replaced intent. A failure is a dead letter, but a refusal would
// leave no trace.
func (t *transition) onSideUndoReply(step *stepPlan, text string) {
	delete(t.i.Extra, sideUndoExtra(step.name, t.in.Origin.Intent))
	t.endByReply(text)
	switch t.in.Reply.State {
	case flow.ReplyDone:
		t.fx.Ignored++
	case flow.ReplyFailed:
		t.ignore(step.name, "the undo of an earlier attempt has "+text)
	default:
		t.reportLate(step.name, "an earlier attempt of "+step.name+" succeeded late, and its undo was "+text)
	}
}
