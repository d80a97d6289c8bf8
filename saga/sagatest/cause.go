package sagatest

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// inferCause is the [causeFinder] of an event whose test does not name a cause. An event that has a key or starts an
// instance needs none. Any other event reaches the instance only as an answer, so the test fails unless exactly one
// command can have caused it.
func (s *Scenario) inferCause(method string, e routedEvent) *sentCommand {
	s.t.Helper()
	isFlow := s.parts.Machine.Kind() == "flow"
	if e.starts || len(e.keys) > 0 || isFlow && e.answers && s.instance.HasEnded() { // an ended flow ignores every event
		return nil
	}
	remedy := "if no command causes it, declare it with OnKey"
	if isFlow {
		remedy = "React sees only the events that the flow's own commands cause: if a user or another system causes this one, use ReactKey"
	}
	steps := s.answeredSteps(e.Event.Type)
	switch {
	case len(steps) == 0:
		s.fatalf("%s: %T answers no command that was sent, and has no declared key: %s", method, e.Payload, remedy)
	case len(steps) > 1:
		s.fatalf("%s: %T can answer several steps (%s): choose one with WhenCausedBy; %s", method, e.Payload, strings.Join(steps, ", "), remedy)
	case !isFlow: // the step declares that its command causes the event
		return s.commandOf(method, steps[0], 0)
	}
	c := s.lastCommand(steps[0])
	if doubt := s.doubtCause(c, e.Event); doubt != "" {
		s.fatalf("%s: %T has no declared key, and command %q %s: %s; if the command does cause it, say so with WhenCausedBy",
			method, e.Payload, c.Step, doubt, remedy)
	}
	s.note(fmt.Sprintf("%s attributes %s to the pending command %s", method, e.Event.Type, c.Step))
	return c
}

// answeredSteps returns the waiting steps that an event of the given type may answer. If there are none, it returns the
// steps for which the answer would be late.
func (s *Scenario) answeredSteps(eventType string) []string {
	matcher, ok := s.parts.Machine.(flow.AnswerMatcher)
	if !ok {
		return nil
	}
	all := matcher.AnsweredBy(s.instance, eventType)
	waiting := slices.DeleteFunc(slices.Clone(all), func(step string) bool { return s.instance.Step(step).State != flow.Waiting })
	if len(waiting) > 0 {
		return waiting
	}
	return all
}

// executedWithin is how long a dispatcher may take to execute a command or to give it up.
const executedWithin = time.Hour

// doubtCause returns why the latest command of a flow cannot be assumed to have caused e, or "" if it can. A flow does not
// declare which events its commands cause, so only the scenario's course can tell.
func (s *Scenario) doubtCause(c *sentCommand, e *eventstore.RecordedEvent) string {
	_, isCall := s.callOf(c.Command)
	state := s.instance.Step(c.Step).State
	ofStarter := sameAggregate(e, s.startEvent) // whoever started the flow can append to this stream too
	switch {
	case c.answer != nil && c.answer.Type == e.Type:
		return ""
	case isCall:
		return "is the call of a function"
	case state != flow.Waiting && state != flow.Undoing:
		return "already has its result"
	case c.answer != nil && (ofStarter || !sameAggregate(e, c.answer) || !c.answer.RecordedAt.Equal(s.now)): // not one append
		return "was already answered by " + c.answer.Type
	case !ofStarter:
		return ""
	case e.Stream.Category == aggregateOf(e) && !slices.Contains([]string{"", e.Stream.ID, e.Stream.String()}, c.Target):
		return fmt.Sprintf("was sent to %q, but the event is in stream %s", c.Target, e.Stream)
	case s.now.Sub(c.sentAt) > executedWithin:
		return fmt.Sprintf("was sent %v ago", s.now.Sub(c.sentAt))
	case s.causedNothingBefore(c):
		return "caused no event when it was sent before"
	}
	return ""
}

// causedNothingBefore reports whether the command that c replaces was executed, or must have been, without an event.
func (s *Scenario) causedNothingBefore(c *sentCommand) bool {
	before := s.commandsByID[flow.CommandID(s.instance.Ref, c.Step, c.Direction, c.Intent-1)]
	if before == nil || before.answer != nil {
		return false
	}
	return before.result == flow.ReplyDone || before.result == "" && s.now.Sub(before.sentAt) > executedWithin
}

// sameAggregate reports whether two events are in one stream, and their type names begin with the same aggregate. The
// stream alone proves nothing, because most scenarios use one stream for all events.
func sameAggregate(a, b *eventstore.RecordedEvent) bool {
	return a.Stream == b.Stream && aggregateOf(a) != "" && aggregateOf(a) == aggregateOf(b)
}

// aggregateOf returns "order" for an event of type "order.placed", and "" if the type's name has no dot.
func aggregateOf(e *eventstore.RecordedEvent) string {
	return e.Type[:max(0, strings.LastIndexByte(e.Type, '.'))]
}
