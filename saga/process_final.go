package saga

import (
	"github.com/daybook-go/daybook/internal/flow"
)

// finish sends the final command. If there is none, or it has already been executed, finish ends the instance.
func (c *transition) finish(state flow.State) error {
	name := string(state)
	if s := c.i.Step(name); s != nil {
		if s.State == flow.Done {
			c.end(state)
		}
		return nil // the command was sent before a late answer reopened compensation
	}
	if !c.finalCommand(name).isSet() {
		c.end(state)
		return nil
	}
	c.i.Steps = append(c.i.Steps, flow.Step{Name: name, BeganAt: c.now})
	return c.sendFinal(c.i.Step(name))
}

func (c *transition) finalCommand(name string) commandPlan {
	if name == string(flow.Completed) {
		return c.m.completed
	}
	return c.m.compensated
}

func (c *transition) sendFinal(s *flow.Step) error {
	return c.send(s, flow.End, c.finalCommand(s.Name))
}

// onFinalReply handles the result of the final command.
func (c *transition) onFinalReply(text string) error {
	s := c.i.Step(c.in.Origin.Step)
	if s == nil || c.in.Origin.Intent != s.Intent || s.State != flow.Waiting {
		c.fx.Ignored++
		return nil
	}
	switch c.in.Reply.State {
	case flow.ReplyDone:
		c.completeFinal(s, executedText)
	case flow.ReplyRefused:
		s.State, s.Text = flow.Refused, text
		c.note("refused", s.Name, text)
		c.markStuck(s.Name, flow.DeadLetter, text)
	default:
		c.retryIndefinitely(s, flow.End, text, "sends the final command again")
	}
	return nil
}

// completeFinal records that the final command was executed, and ends the instance.
func (c *transition) completeFinal(s *flow.Step, text string) {
	s.State, s.EndedAt, s.Text, s.Carried = flow.Done, c.now, "", true
	c.cancelRetries(s)
	c.clearStuck(s.Name)
	c.note("answered", s.Name, text)
	for n := range c.i.Steps {
		other := &c.i.Steps[n]
		if step := c.m.byName[other.Name]; step != nil && c.i.State == flow.Compensating && needsUndo(other) {
			return // a step that succeeded late must be undone before the instance ends
		}
	}
	c.end(flow.State(s.Name))
}

// needsUndo reports whether compensation has yet to finish undoing a step.
func needsUndo(s *flow.Step) bool {
	return s.State != flow.Refused && s.State != flow.Skipped && s.State != flow.Undone
}

func (c *transition) end(state flow.State) {
	c.i.State = state
	c.cancelAllTimers()
	for n := range c.i.Steps {
		s := &c.i.Steps[n]
		c.clearStuck(s.Name)
		if c.m.byName[s.Name] == nil && s.Name != string(state) && state == flow.Compensated && s.State != flow.Skipped {
			s.State, s.EndedAt = flow.Undone, c.now // the entry of a group
		}
	}
	c.note(string(state), "", "")
}
