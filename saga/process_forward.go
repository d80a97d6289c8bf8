package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/flow"
)

// Suffixes that turn a step name into the name of a timer. They are stored.
const (
	deadlineTimer     = "/deadline"
	undoDeadlineTimer = "/undo-deadline"
)

// advance starts the next steps of a running instance, or finishes it if all steps are done.
func (c *transition) advance() error {
	for _, entry := range c.m.entries {
		if c.i.State != flow.Running {
			return nil
		}
		done, err := c.enter(entry)
		if err != nil || !done {
			return err
		}
	}
	if c.i.State != flow.Running {
		return nil
	}
	return c.finish(flow.Completed)
}

// enter starts a step or group unless it has already started, and reports whether it is done.
func (c *transition) enter(entry *entryPlan) (bool, error) {
	if entry.group && c.i.Step(entry.name) == nil {
		g := flow.Step{Name: entry.name, State: flow.Waiting, BeganAt: c.now}
		if entry.cond != nil && !entry.cond(c.i.Data) {
			g.State, g.EndedAt = flow.Skipped, c.now
			c.note("skipped", entry.name, "its condition is false")
		}
		c.i.Steps = append(c.i.Steps, g)
	}
	if entry.group && c.i.Step(entry.name).State != flow.Waiting {
		for _, step := range entry.steps {
			c.dropEarly(step, "its group was skipped")
		}
		return true, nil
	}
	// Start the members before checking any. A member's early refusal starts compensation, and the rest then do not
	// start.
	for _, step := range entry.steps {
		if c.i.State == flow.Running && c.i.Step(step.name) == nil {
			if err := c.startStep(step); err != nil {
				return false, err
			}
		}
	}
	for _, step := range entry.steps {
		if s := c.i.Step(step.name); c.i.State != flow.Running || s.State != flow.Done && s.State != flow.Skipped {
			return false, nil
		}
	}
	if entry.group {
		g := c.i.Step(entry.name)
		g.State, g.EndedAt = flow.Done, c.now
	}
	return true, nil
}

// startStep sends a step's command, unless the step is skipped or already has an early answer.
func (c *transition) startStep(step *stepPlan) error {
	if step.cond != nil && !step.cond(c.i.Data) {
		c.i.Steps = append(c.i.Steps, flow.Step{Name: step.name, State: flow.Skipped, BeganAt: c.now, EndedAt: c.now})
		c.note("skipped", step.name, "its condition is false")
		c.dropEarly(step, "its step was skipped")
		return nil
	}
	c.i.Steps = append(c.i.Steps, flow.Step{Name: step.name, State: flow.Waiting, BeganAt: c.now})
	s := c.i.Step(step.name)
	earlyType, answer, err := c.takeEarly(step)
	if err != nil {
		return err
	}
	if earlyType == "" {
		return c.sendDo(step, s, true)
	}
	c.setDeadline(step)
	switch answer {
	case succeeded:
		c.markDone(step, s, earlyType+", which arrived before the step started")
		return nil
	case refused:
		return c.refuse(step, s, earlyType)
	default:
		return c.fail(step, s, earlyType)
	}
}

// sendDo sends a step's command with a new intent. If restart is set, it also restarts the step's deadline.
func (c *transition) sendDo(step *stepPlan, s *flow.Step, restart bool) error {
	s.Carried = false
	err := c.send(s, flow.Do, step.send)
	if err == nil && restart {
		c.setDeadline(step)
	}
	return err
}

// send builds a command from the current state, and sends it with a new intent.
func (c *transition) send(s *flow.Step, direction flow.Direction, command commandPlan) error {
	s.Intent++
	s.State, s.SentAt = flow.Waiting, c.now
	to, payload := command.build(c.i.Data)
	sent, err := c.addCommand(flow.Command{Step: s.Name, Direction: direction, Intent: s.Intent}, to, payload)
	if err != nil {
		return err
	}
	s.Sent = sent
	c.note("sent", s.Name, sent)
	c.cancelRetries(s)
	return nil
}

func (c *transition) setDeadline(step *stepPlan) {
	if step.deadline <= 0 {
		return
	}
	does := "undoes " + step.name + ", then compensates"
	if step.afterPivot {
		does = "undoes " + step.name + ", then tries it again or reports it"
	}
	c.setTimer(flow.Timer{Name: step.name + deadlineTimer, After: step.deadline, Does: does})
}

// succeed marks a step as done and starts the next steps.
func (c *transition) succeed(step *stepPlan, s *flow.Step, text string) error {
	c.markDone(step, s, text)
	return c.advance()
}

func (c *transition) markDone(step *stepPlan, s *flow.Step, text string) {
	s.Place = c.nextPlace()
	s.State, s.EndedAt, s.Text = flow.Done, c.now, ""
	c.closeStep(step, s)
	c.clearStuck(step.name)
	c.note("answered", step.name, text)
}

// closeStep cancels the timers and closes the command of a step that has ended.
func (c *transition) closeStep(step *stepPlan, s *flow.Step) {
	c.cancelStepTimers(step, s)
	if s.Intent > 0 {
		c.closeDo(step.name, s.Intent)
	}
}

// cancelStepTimers cancels a step's deadline and retry timers.
func (c *transition) cancelStepTimers(step *stepPlan, s *flow.Step) {
	if step.deadline > 0 {
		c.cancelTimers(step.name + deadlineTimer)
	}
	c.cancelRetries(s)
}

func (c *transition) cancelRetries(s *flow.Step) {
	if s.Attempts > 0 {
		c.cancelTimers(s.Name + flow.RetryTimer)
	}
	if s.UndoAttempts > 0 {
		c.cancelTimers(s.Name + flow.UndoTimer)
	}
}

// refuse records that a step definitely did not happen and will not be retried. Before the pivot this starts
// compensation. After the pivot it makes the instance stuck.
func (c *transition) refuse(step *stepPlan, s *flow.Step, text string) error {
	s.State, s.Text, s.EndedAt = flow.Refused, text, c.now
	c.closeStep(step, s)
	c.clearStuck(step.name) // an operator may have refused a step that was stuck with an unknown outcome
	c.note("refused", step.name, text)
	switch {
	case c.i.State != flow.Running:
		s.Place = 0
		return c.undoNext()
	case step.afterPivot:
		c.markStuck(step.name, flow.DeadLetter, text)
		return nil
	}
	return c.compensate("")
}

// fail records that an attempt definitely did not happen. The step is retried if it has attempts left.
func (c *transition) fail(step *stepPlan, s *flow.Step, text string) error {
	if c.i.State != flow.Running {
		return c.refuse(step, s, text)
	}
	s.Attempts++
	s.Text = text
	if !step.mayRetry(s.Attempts) {
		if s.Attempts > 1 {
			// Packages admin and overview match this stored text.
			text = fmt.Sprintf("failed %d times, at last: %s", s.Attempts, text)
		}
		return c.refuse(step, s, text)
	}
	c.note("failed", step.name, text)
	c.scheduleRetry(step, s)
	return nil
}

// scheduleRetry sets the timer for the next attempt of a step that has had no effect.
func (c *transition) scheduleRetry(step *stepPlan, s *flow.Step) {
	s.State = flow.RetryLater
	if s.Intent > 0 {
		c.closeDo(step.name, s.Intent)
	}
	wait := retryDelay(step.retry, s.Attempts, flow.CommandID(c.i.Ref, step.name, flow.Do, s.Intent))
	c.setTimer(flow.Timer{Name: step.name + flow.RetryTimer, After: wait, Does: "sends " + step.name + " again"})
	c.note("retry", step.name, fmt.Sprintf("attempt %d follows in %v", s.Attempts+1, wait))
}

// onUnknownOutcome handles a command that the dispatcher gave up on. The command appended no events, but it may have
// had external effects. If the step has an undo, it is therefore undone before any retry.
func (c *transition) onUnknownOutcome(step *stepPlan, s *flow.Step, text string) error {
	s.Text = text
	if c.i.State != flow.Running {
		c.closeDo(step.name, s.Intent)
		c.note("failed", step.name, text)
		return nil // compensation will reach this step later
	}
	switch {
	case step.undo.isSet():
	case step.pivot && step.nothingToUndo == "":
		// Only an operator can find out the outcome, which decides between continuing and compensating.
		s.State = flow.Refused
		c.closeStep(step, s)
		c.note("failed", step.name, text)
		c.markStuck(step.name, flow.DeadLetter, text)
		return nil
	default:
		return c.fail(step, s, text)
	}
	s.Attempts++
	s.Again = step.mayRetry(s.Attempts)
	c.note("failed", step.name, text)
	if !s.Again && !step.afterPivot {
		return c.compensate(step.name)
	}
	if !s.Again {
		c.i.Extra[reasonExtra+step.name] = flow.DeadLetter
	}
	return c.sendUndo(step, s, true)
}
