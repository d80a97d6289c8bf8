package saga

import (
	"cmp"
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// transition applies one input to an instance of a Process.
type transition struct {
	*recorder
	m *processMachine
}

// onEvent handles an event that was routed to the instance.
func (c *transition) onEvent() error {
	e := c.in.Event
	step, answer, ok := c.findAnswer(e.Type)
	if !ok {
		if _, starts := c.m.starts[e.Type]; starts {
			// Package overview matches this stored text.
			c.ignore("", "the instance is under way already: "+e.Type)
		} else {
			c.ignore(c.in.Origin.Step, "not an expected answer: "+e.Type)
		}
		return nil
	}
	s := c.i.Step(step.name)
	if s == nil {
		return c.onEarlyAnswer(step, answer, e.Type)
	}
	intent := cmp.Or(c.in.Origin.Intent, s.Intent)
	if answer.outcome == succeeded {
		return c.onSuccess(step, s, intent, answer)
	}
	// A pivot whose command was given up has an unknown outcome, which this answer resolves.
	outcomeUnknown := s.State == flow.Refused && c.i.State == flow.Running && !step.afterPivot
	if intent != s.Intent || s.State != flow.Waiting && !outcomeUnknown {
		c.ignore(step.name, fmt.Sprintf("%s, when the step was %s", e.Type, s.State))
		return nil
	}
	if err := c.fold(answer); err != nil {
		return err
	}
	if outcomeUnknown {
		s.EndedAt = time.Time{}
		c.clearStuck(step.name)
	}
	if answer.outcome == refused {
		return c.refuse(step, s, e.Type)
	}
	return c.fail(step, s, e.Type)
}

// findAnswer returns the step that an event answers. It prefers the step whose command caused the event to the step
// that awaits the event by key.
func (c *transition) findAnswer(eventType string) (*stepPlan, answerPlan, bool) {
	if c.in.Origin.Direction == flow.Do {
		if step, ok := c.m.byName[c.in.Origin.Step]; ok {
			if answer, ok := step.answers[eventType]; ok {
				return step, answer, true
			}
		}
	}
	if c.in.ByKey {
		if step, ok := c.m.byKey[eventType]; ok {
			// If a command caused the event, it belongs to another step.
			c.in.Origin = flow.Origin{}
			return step, step.answers[eventType], true
		}
	}
	return nil, answerPlan{}, false
}

// AnsweredBy implements [flow.Asker].
func (m *processMachine) AnsweredBy(i *flow.Instance, eventType string) []string {
	var names []string
	for _, step := range m.steps {
		if _, ok := step.answers[eventType]; ok {
			if s := i.Step(step.name); s != nil && s.Intent > 0 {
				names = append(names, step.name)
			}
		}
	}
	return names
}

// fold applies the input event to the instance's state.
func (c *transition) fold(a answerPlan) (err error) {
	c.i.Data, err = a.fold(c.i.Data, c.in.Payload, c.in.Event)
	return err
}

// onSuccess handles an event or reply that reports the success of one of a step's intents.
func (c *transition) onSuccess(step *stepPlan, s *flow.Step, intent int, answer answerPlan) error {
	if intent < s.Intent {
		return c.onSupersededSuccess(step, s, intent, answer)
	}
	pending := s.State == flow.Waiting || s.State == flow.RetryLater && !undoSent(s) ||
		s.State == flow.Refused && c.i.State == flow.Running && !undoSent(s)
	switch {
	case s.State == flow.Done || s.State == flow.Skipped:
		c.ignore(step.name, fmt.Sprintf("%s, when the step was %s", c.successText(), s.State))
		return nil
	case !pending:
		return c.onLateSuccess(step, s, answer)
	}
	if err := c.fold(answer); err != nil {
		return err
	}
	return c.succeed(step, s, c.successText())
}

// executedText is the history text for a successful reply. Package overview matches it, also in earlier releases.
const executedText = "carried out"

// successText describes the input that reported a success, for the history.
func (c *transition) successText() string {
	if c.in.Event != nil {
		return c.in.Event.Type
	}
	return executedText
}

// undoSent reports whether an undo was sent for the step's latest intent.
func undoSent(s *flow.Step) bool { return s.UndoIntent > 0 && s.Undoes >= max(1, s.Intent) }

// onReply handles the result of a command.
func (c *transition) onReply() error {
	r, o := c.in.Reply, c.in.Origin
	text := replyText(r)
	if o.Direction == flow.End {
		return c.onFinalReply(text)
	}
	step := c.m.byName[o.Step]
	s := c.i.Step(o.Step)
	if step == nil || s == nil {
		c.ignore(o.Step, "reply for a step that this version lacks: "+text)
		return nil
	}
	if o.Direction == flow.Undo {
		return c.onUndoReply(step, s, text)
	}
	if r.State == flow.ReplyDone {
		return c.onExecuted(step, s)
	}
	if o.Intent != s.Intent || s.State != flow.Waiting {
		c.fx.Ignored++
		return nil
	}
	if r.State == flow.ReplyFailed {
		return c.onUnknownOutcome(step, s, text)
	}
	return c.refuse(step, s, text)
}

// onExecuted handles a successful reply to a step's command. For a step without Succeeded events, this is its success,
// however late it arrives.
func (c *transition) onExecuted(step *stepPlan, s *flow.Step) error {
	latest := c.in.Origin.Intent == s.Intent
	duplicate := latest && (s.Carried || s.State == flow.Done)
	s.Carried = s.Carried || latest
	switch {
	case duplicate:
		c.fx.Ignored++
		return nil
	case !step.succeedsOnReply:
		if !latest {
			c.fx.Ignored++
		}
		return nil
	}
	unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
	return c.onSuccess(step, s, c.in.Origin.Intent, answerPlan{outcome: succeeded, fold: unchanged})
}
