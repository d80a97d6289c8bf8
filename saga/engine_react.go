package saga

import (
	"cmp"
	"fmt"
	"reflect"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

// transition applies one input to an instance of a Process.
type course struct {
	*recorder
	m *processMachine
}

// onEvent handles an event that was routed to the instance.
func (c *course) event() error {
	e := c.in.Event
	step, answer, ok := c.answerOf(e.Type)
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
		return c.early(step, answer, e.Type)
	}
	intent := cmp.Or(c.in.Origin.Intent, s.Intent)
	if answer.outcome == succeeded {
		return c.success(step, s, intent, answer)
	}
	// A pivot whose command was given up has an unknown outcome, which this answer resolves.
	nobodyKnew := s.State == flow.Refused && c.i.State == flow.Running && !step.behind
	if intent != s.Intent || s.State != flow.Waiting && !nobodyKnew {
		c.ignore(step.name, fmt.Sprintf("%s, when the step was %s", e.Type, s.State))
		return nil
	}
	if err := c.fold(answer); err != nil {
		return err
	}
	if nobodyKnew {
		s.EndedAt = time.Time{}
		c.unstick(step.name)
	}
	if answer.outcome == refused {
		return c.refuse(step, s, e.Type)
	}
	return c.fail(step, s, e.Type)
}

// findAnswer returns the step that an event answers. It prefers the step whose command caused the event to the step
// that awaits the event by key.
func (c *course) answerOf(wire string) (*stepPlan, answerPlan, bool) {
	if c.in.Origin.Direction == flow.Do {
		if step, ok := c.m.byName[c.in.Origin.Step]; ok {
			if answer, ok := step.answers[wire]; ok {
				return step, answer, true
			}
		}
	}
	if c.in.ByKey {
		if step, ok := c.m.byKey[wire]; ok {
			// If a command caused the event, it belongs to another step.
			c.in.Origin = flow.Origin{}
			return step, step.answers[wire], true
		}
	}
	return nil, answerPlan{}, false
}

// AnsweredBy implements [flow.Asker].
func (m *processMachine) AnsweredBy(i *flow.Instance, wire string) []string {
	var names []string
	for _, step := range m.steps {
		if _, ok := step.answers[wire]; ok {
			if s := i.Step(step.name); s != nil && s.Intent > 0 {
				names = append(names, step.name)
			}
		}
	}
	return names
}

// fold applies the input event to the instance's state.
func (c *course) fold(a answerPlan) (err error) {
	c.i.Data, err = c.folded(a)
	return err
}

// foldedState returns the state after the input event, without changing the instance.
func (c *course) folded(a answerPlan) (any, error) { return a.fold(c.i.Data, c.in.Payload, c.in.Event) }

// onSuccess handles an event or reply that reports the success of one of a step's intents.
func (c *course) success(step *stepPlan, s *flow.Step, intent int, answer answerPlan) error {
	if intent < s.Intent {
		return c.stray(step, s, intent, answer)
	}
	open := s.State == flow.Waiting || s.State == flow.RetryLater && !sealed(s) ||
		s.State == flow.Refused && c.i.State == flow.Running && !sealed(s)
	switch {
	case s.State == flow.Done || s.State == flow.Skipped:
		c.ignore(step.name, fmt.Sprintf("%s, when the step was %s", c.said(), s.State))
		return nil
	case !open:
		return c.late(step, s, answer)
	}
	if err := c.fold(answer); err != nil {
		return err
	}
	return c.succeed(step, s, "answered", c.said())
}

// executedText is the history text for a successful reply. Package overview matches it, also in earlier releases.
const executedText = "carried out"

// successText describes the input that reported a success, for the history.
func (c *course) said() string {
	if c.in.Event != nil {
		return c.in.Event.Type
	}
	return executedText
}

// undoSent reports whether an undo was sent for the step's latest intent.
func sealed(s *flow.Step) bool { return s.UndoIntent > 0 && s.Undoes >= max(1, s.Intent) }

// onReply handles the result of a command.
func (c *course) reply() error {
	r, o := c.in.Reply, c.in.Origin
	text := replyText(r)
	if o.Direction == flow.End {
		return c.endReply(text)
	}
	step := c.m.byName[o.Step]
	s := c.i.Step(o.Step)
	if step == nil || s == nil {
		c.ignore(o.Step, "reply for a step that this version lacks: "+text)
		return nil
	}
	if o.Direction == flow.Undo {
		return c.undoReply(step, s, text)
	}
	if r.State == flow.ReplyDone {
		return c.carried(step, s)
	}
	if o.Intent != s.Intent {
		c.fx.Ignored++
		return nil
	}
	if s.State != flow.Waiting {
		c.fx.Ignored++
		return nil
	}
	if r.State == flow.ReplyFailed {
		return c.unknown(step, s, text)
	}
	return c.refuse(step, s, text)
}

// onExecuted handles a successful reply to a step's command. For a step without Succeeded events, this is its success,
// however late it arrives.
func (c *course) carried(step *stepPlan, s *flow.Step) error {
	last := c.in.Origin.Intent == s.Intent
	again := last && (s.Carried || s.State == flow.Done)
	s.Carried = s.Carried || last
	switch {
	case again:
		c.fx.Ignored++
		return nil
	case !step.fromReply:
		if !last {
			c.fx.Ignored++
		}
		return nil
	}
	unchanged := func(state, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
	return c.success(step, s, c.in.Origin.Intent, answerPlan{outcome: succeeded, fold: unchanged})
}

// replyText formats a reply as "state (code): reason". Packages admin and overview parse this stored text.
func replyText(r *flow.Reply) string {
	text := string(r.State)
	if r.Code != "" {
		text += " (" + r.Code + ")"
	}
	if r.Reason != "" {
		text += ": " + r.Reason
	}
	return text
}

// payloadName returns the name of a payload's Go type, for display.
func typeName(payload any) string {
	if payload == nil {
		return "nothing"
	}
	return reflect.TypeOf(payload).Name()
}

func addressed(name, to string) string {
	if to == "" {
		return name
	}
	return name + " to " + to
}
