package saga

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Suffixes that turn a step name into the name of a timer. They are stored.
const (
	deadlineTimer     = "/deadline"
	undoDeadlineTimer = "/undo-deadline"
)

// advance starts the next steps of a running instance, or finishes it if all steps are done.
func (t *transition) advance() error {
	for _, entry := range t.seq.entries {
		if t.i.State != flow.Running {
			return nil
		}
		done, err := t.enter(entry)
		if err != nil || !done {
			return err
		}
	}
	if t.i.State != flow.Running {
		return nil
	}
	if !t.isChild() && t.undoesLeftOut() {
		t.i.Extra[stepsDoneExtra] = "1"
	}
	return t.finish(flow.Completed)
}

// enter starts a step or group unless it has already started, and reports whether it is done.
func (t *transition) enter(entry *entryPlan) (bool, error) {
	if step := t.seq.withEach(entry.name); step != nil {
		return t.enterEach(step)
	}
	if entry.group && t.i.Step(entry.name) == nil {
		g := flow.Step{Name: entry.name, State: flow.Waiting, BeganAt: t.now}
		if entry.cond != nil && !entry.cond(t.i.Data) {
			g.State, g.EndedAt = flow.Skipped, t.now
			t.note("skipped", entry.name, "its condition is false")
		}
		t.i.Steps = append(t.i.Steps, g)
	}
	if entry.group && t.i.Step(entry.name).State != flow.Waiting {
		for _, step := range entry.steps {
			t.dropEarly(step, "its group was skipped")
		}
		return true, nil
	}
	// Start the members before checking any. A member's early refusal starts compensation, and the rest then do not
	// start.
	for _, step := range entry.steps {
		if t.i.State == flow.Running && t.i.Step(step.name) == nil {
			if err := t.startStep(step); err != nil {
				return false, err
			}
		}
	}
	for _, step := range entry.steps {
		if s := t.i.Step(step.name); t.i.State != flow.Running || s.State != flow.Done && s.State != flow.Skipped && !t.isLeftOut(s) {
			return false, nil
		}
	}
	if entry.group {
		g := t.i.Step(entry.name)
		g.State, g.EndedAt = flow.Done, t.now
	}
	return true, nil
}

// begin adds a step to the instance's progress. It returns false if the step is skipped.
func (t *transition) begin(step *stepPlan) bool {
	if step.cond != nil && !step.cond(t.i.Data) {
		t.i.Steps = append(t.i.Steps, flow.Step{Name: step.name, State: flow.Skipped, BeganAt: t.now, EndedAt: t.now})
		t.note("skipped", step.name, "its condition is false")
		t.dropEarly(step, "its step was skipped")
		return false
	}
	t.i.Steps = append(t.i.Steps, flow.Step{Name: step.name, Kind: step.kind, State: flow.Waiting, BeganAt: t.now})
	return true
}

// startStep sends a step's command or starts its wait, unless the step is skipped or already has an early answer.
func (t *transition) startStep(step *stepPlan) error {
	if !t.begin(step) {
		return nil
	}
	if step.child != nil {
		return t.inChild(step, (*transition).advance)
	}
	s := &t.i.Steps[len(t.i.Steps)-1]
	if overdue, err := t.hasOverdueSuccess(step); err != nil {
		return err
	} else if overdue {
		return t.undoOverdueSuccess(step, s)
	}
	earlyType, answer, err := t.takeEarly(step)
	if err != nil {
		return err
	}
	switch {
	case earlyType != "":
	case step.does == flow.KindWait:
		t.startWait(step)
		return nil
	case step.kind == flow.KindUntil:
		t.startPause(step, s)
		return nil
	case t.startsTooLate(step):
		return t.missAtStart(step, s)
	default:
		return t.sendDo(step, s, true)
	}
	t.setDeadline(step)
	switch answer {
	case succeeded:
		t.markDone(step, s, earlyType+", which arrived before the step started")
		return nil
	case refused:
		if step.optional {
			t.leaveOutRefused(step, s, "", earlyType)
			return nil
		}
		return t.refuse(step, s, earlyType)
	default:
		return t.fail(step, s, earlyType)
	}
}

// sendDo sends a step's command with a new intent. If restart is set, it also restarts the step's deadline.
func (t *transition) sendDo(step *stepPlan, s *flow.Step, restart bool) error {
	s.Carried, s.Answered = false, s.Answered && s.KeyIntent > 0 // an answer is valid for all calls with its key
	s.Void = false
	delete(t.i.Extra, refusedExtra+s.Name) // it stays if a release that does not know it has finished the undo
	err := t.send(s, flow.Do, step.send, step.retry)
	if s.KeyIntent > 0 && step.undo.isSet() {
		t.i.Extra[keyExtra(step.name, s.Intent)] = strconv.Itoa(s.KeyIntent)
	}
	if err == nil && restart {
		t.setDeadline(step)
	}
	return err
}

// send builds a command from the current state, and sends it with a new intent. If its handler calls out, and the outcome
// of the previous command is unknown, that one runs again instead: its ID is the provider's key.
func (t *transition) send(s *flow.Step, direction flow.Direction, command commandPlan, retry Retry) error {
	s.Intent++
	s.State, s.SentAt, s.Call = flow.Waiting, t.now, command.call != nil
	c := flow.Command{Step: s.Name, Direction: direction, Intent: s.Intent, Retry: retry.remaining(s.Attempts)}
	sent, err := t.addPlanned(c, command, t.i.Data, cmp.Or(s.KeyIntent, s.Intent))
	if err != nil {
		return err
	}
	t.cancelRetries(s)
	if last := len(t.fx.Commands) - 1; !s.Call && s.KeyIntent > 0 {
		s.KeyIntent = 0
		if t.fx.Commands[last].CallsOut {
			t.fx.Commands = t.fx.Commands[:last]
			s.Intent--
			t.rerun(s, direction, c.Retry)
			return nil
		}
	}
	s.Sent = sent
	t.note("sent", s.Name, sent)
	return nil
}

func (t *transition) succeed(step *stepPlan, s *flow.Step, text string) error {
	t.markDone(step, s, text)
	return t.advance()
}

func (t *transition) markDone(step *stepPlan, s *flow.Step, text string) {
	t.reportEnd(s, flow.StepSucceeded, "")
	s.Place = t.nextPlace()
	s.State, s.EndedAt, s.Text = flow.Done, t.now, ""
	t.closeStep(step, s)
	t.clearStuck(step.name)
	t.note("answered", step.name, text)
}

// closeStep cancels the timers and closes the command of a step that has ended.
func (t *transition) closeStep(step *stepPlan, s *flow.Step) {
	t.cancelStepTimers(step, s)
	if s.Intent > 0 {
		t.closeDo(step.name, s.Intent)
	}
}

func (t *transition) cancelStepTimers(step *stepPlan, s *flow.Step) {
	if step.hasDeadline() {
		t.cancelTimers(step.name + deadlineTimer)
	}
	if step.kind == flow.KindUntil {
		t.cancelTimers(step.name + untilTimer)
	}
	t.cancelRetries(s)
}

func (t *transition) refuse(step *stepPlan, s *flow.Step, text string) error {
	expired := t.in.Reply != nil && t.in.Reply.State == flow.ReplyExpired // nobody has decided against the step
	if step.canLeaveOut() && t.i.State == flow.Running && !expired {
		return t.onOptionalRefusal(step, s, text)
	}
	return t.giveUp(step, s, flow.StepRefused, text)
}

// foldRefusal calls the step's OnRefusal or OnItemRefusal, if it has one.
func (t *transition) foldRefusal(step *stepPlan, code string) {
	if step.onRefusal != nil {
		t.i.Data = step.onRefusal(t.i.Data, step.item, code)
	}
}

// giveUp records that a step definitely did not happen and will not be retried. Before the pivot this starts
// compensation. After the pivot it makes the instance stuck.
func (t *transition) giveUp(step *stepPlan, s *flow.Step, result flow.Result, text string) error {
	if step.leavesOutFaults() && t.i.State == flow.Running {
		t.note("failed", step.name, text)
		return t.onOptionalFault(step, s, text)
	}
	t.reportEnd(s, result, text)
	if s.State == flow.Refused && t.in.Action != nil { // the operator only confirms that a failed step had no effect
		result = flow.StepFailed
	}
	s.State, s.Text, s.EndedAt = flow.Refused, text, t.now
	t.closeStep(step, s)
	t.clearStuck(step.name) // an operator may have refused a step that was stuck with an unknown outcome
	t.note("refused", step.name, text)
	switch {
	case t.i.State != flow.Running:
		s.Place = 0
		return t.undoNext()
	case step.afterPivot:
		t.markStuck(step.name, flow.DeadLetter, text)
		return nil
	}
	t.blame(flow.Blame{Outcome: result.Outcome(), Step: step.name, Code: t.codeOf(step, result, text)})
	if step.item != "" {
		t.onItemRefused(step)
		return nil
	}
	return t.compensate("")
}

// fail records a failed attempt that needs no undo. The step is retried if it has attempts left.
func (t *transition) fail(step *stepPlan, s *flow.Step, text string) error {
	if t.i.State != flow.Running {
		return t.refuse(step, s, text)
	}
	s.Attempts += t.attemptsUsed()
	s.Text = text
	if !t.hasAttempts(step.retry, s.Attempts) {
		if s.Attempts > 1 {
			// Package flow decodes this stored text.
			text = fmt.Sprintf("failed %d times, at last: %s", s.Attempts, text)
		}
		return t.giveUp(step, s, t.failure(), text)
	}
	t.note("failed", step.name, text)
	t.scheduleRetry(step, s)
	return nil
}

// scheduleRetry sets the timer for the next attempt of a step that needs no undo.
func (t *transition) scheduleRetry(step *stepPlan, s *flow.Step) {
	s.State = flow.RetryLater
	if s.Intent > 0 {
		t.closeDo(step.name, s.Intent)
	}
	wait := retryDelay(step.retry, s.Attempts, flow.CommandID(t.i.Ref, step.name, flow.Do, s.Intent))
	t.setTimer(flow.Timer{Name: step.name + flow.RetryTimer, After: wait, Description: "sends " + step.name + " again"})
	t.note("retry", step.name, fmt.Sprintf("attempt %d follows in %v", s.Attempts+1, wait))
}

// onUnknownOutcome handles a command that the dispatcher gave up on. The command appended no events, but it may have
// had external effects. If the step has an undo, it is therefore undone before any retry. Otherwise a call is
// retried with the same key, which is safe even for the pivot.
func (t *transition) onUnknownOutcome(step *stepPlan, s *flow.Step, text string) error {
	s.Text = text
	if t.i.State != flow.Running {
		t.closeDo(step.name, s.Intent)
		t.note("failed", step.name, text)
		return nil // compensation will reach this step later
	}
	if !step.undo.isSet() {
		keepKey(s)
	}
	switch {
	case step.undo.isSet():
	case step.pivot && step.nothingToUndo == "" && !(s.Call && t.hasAttempts(step.retry, s.Attempts+t.attemptsUsed())):
		// Only an operator can find out the outcome, which decides between continuing and compensating.
		t.reportEnd(s, t.failure(), text)
		s.State = flow.Refused
		t.closeStep(step, s)
		s.Attempts += t.attemptsUsed() - 1 // the last attempt counts if a Failed event reports its outcome
		t.note("failed", step.name, text)
		t.markStuck(step.name, flow.DeadLetter, text)
		return nil
	default:
		return t.fail(step, s, text)
	}
	s.Attempts += t.attemptsUsed()
	s.Again = t.hasAttempts(step.retry, s.Attempts)
	t.note("failed", step.name, text)
	if s.Again {
		return t.sendUndo(step, s, true)
	}
	if step.leavesOutFaults() {
		return t.onOptionalFault(step, s, text)
	}
	t.reportEnd(s, t.failure(), text)
	if !step.afterPivot {
		t.blame(flow.Blame{Outcome: flow.OutcomeFault, Step: step.name, Code: CodeFailed})
		return t.compensate(step.name)
	}
	t.i.Extra[reasonExtra+step.name] = flow.DeadLetter
	return t.sendUndo(step, s, true)
}
