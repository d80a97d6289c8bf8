package sagatest

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/command/validation"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

// sentCommand is a command, with what a manager would have stored about it.
type sentCommand struct {
	flow.Command
	sentAt  time.Time
	closed  bool                      // dispatchers no longer start it
	dropped bool                      // the reaction that sent it also closed it, so it never runs
	result  flow.ReplyState           // empty until it has one
	answer  *eventstore.RecordedEvent // the last event that it caused, or nil
}

func (c *sentCommand) origin() flow.Origin {
	return flow.Origin{ID: c.ID, Step: c.Step, Direction: c.Direction, Intent: c.Intent}
}

// recordCommands stores the commands of a reaction. Only those that a dispatcher would execute await a check.
func (s *Scenario) recordCommands(fx flow.Effects) {
	for _, c := range fx.Commands {
		sent := s.commandsByID[c.ID]
		if sent == nil || !c.Again {
			sent = &sentCommand{Command: c, dropped: slices.Contains(fx.Closed, c.ID)}
			sent.Payload = s.payloadOf(c)
			s.commandsByID[c.ID] = sent
		}
		sent.Retry = c.Retry
		sent.sentAt = s.now
		if c.Rerun {
			sent.result = ""
		}
		switch {
		case sent.closed, slices.Contains(fx.Closed, c.ID):
			s.note("not executed, because its step is over: " + describePayload(sent.Payload))
		case sent.result != "":
			s.note("not executed again, because it has a result: " + describePayload(sent.Payload))
		default:
			s.unchecked = append(s.unchecked, sent.Command)
		}
	}
	for _, id := range fx.Closed {
		if sent := s.commandsByID[id]; sent != nil {
			sent.closed = true
		}
	}
}

// payloadOf returns the value that represents a new command in a check.
func (s *Scenario) payloadOf(c flow.Command) any {
	if _, ok := s.callOf(c); ok {
		return s.callName(c)
	}
	if c.Payload == nil { // a delayed command, which was prepared when its instance started
		return s.preparer.payloads[c.Type+string(c.Data)]
	}
	return c.Payload
}

// commandOf returns the nth command of a step, or the last one if n is 0. It fails the test if there is none.
func (s *Scenario) commandOf(method, step string, n int) *sentCommand {
	s.t.Helper()
	if s.hasItems(step) {
		s.fatalf("%s: step %q has no command of its own: name one of its items: %s", method, step, strings.Join(s.stepsNamed(step), ", "))
	}
	p := s.instance.Step(step)
	if own := s.stepOfItem(step); own != "" {
		p, step = s.instance.Step(own), own
		if p.State == flow.Undoing || p.State == flow.Undone || p.State == flow.UndoFailed {
			n = cmp.Or(n, p.Undoes)
		}
	}
	if p == nil || p.Intent == 0 {
		s.fatalf("%s: no command of step %q was sent", method, step)
	}
	direction := flow.Do
	if flow.IsFinalStep(step) {
		direction = flow.End
	}
	c := s.commandsByID[flow.CommandID(s.instance.Ref, step, direction, cmp.Or(n, p.Intent))]
	switch {
	case c == nil:
		s.fatalf("%s: step %q has no command %d: it has sent %d", method, step, n, p.Intent)
	case c.dropped && n == 0: // only its undo can cause an event
		return s.lastCommand(step)
	}
	return c
}

// lastCommand returns the last command of a step, or its undo while the step is being compensated. It returns nil if
// none was sent.
func (s *Scenario) lastCommand(step string) *sentCommand {
	if s.instance == nil || s.instance.Step(step) == nil {
		return nil
	}
	p := s.instance.Step(step)
	switch {
	case p.IsSibling():
		return s.numberedCommand(step)
	case flow.IsFinalStep(step):
		return s.commandsByID[flow.CommandID(s.instance.Ref, step, flow.End, p.Intent)]
	case p.State == flow.Undoing, p.ReplacesUndo():
		return s.commandsByID[flow.CommandID(s.instance.Ref, step, flow.Undo, p.UndoIntent)]
	}
	return s.commandsByID[flow.CommandID(s.instance.Ref, step, flow.Do, p.Intent)]
}

// requireExecutable fails the test if no handler of an App could have executed c.
func (s *Scenario) requireExecutable(method string, c *sentCommand) {
	s.t.Helper()
	if c.dropped {
		s.fatalf("%s: %s is never executed, because the reaction that sent it also ended its step", method, describePayload(c.Payload))
	}
	if err := validation.CheckCopy(c.Payload); err != nil {
		s.fatalf("%s: %s is never executed, because it is invalid: %v", method, describePayload(c.Payload), err)
	}
}

// WhenReply delivers the dispatcher's result for the last command of a step, or for its undo while the step is being
// compensated. reason is the handler's explanation. As in a manager, a repeated result and any result after a success
// are ignored. step has one of these forms:
//
//	"charge"         a step, or the name of a flow's command; among several, the latest that awaits its result
//	"reserve:sku-1"  one item of a step with Each, or of a flow's command or call
//	"reserve"        each item of that step whose command awaits its result, in order
//	"label:acme"     a step of one child; "label" is that step in all children, and "seller:acme" all steps of the child
//	"charge#1"       the first command of a step, even if it has been replaced or is being undone
//	"charge.undo#1"  its first undo
//	"completed"      a final command: also "compensated" and "cancel_refused"
//
// [saga.ReplyFailed] counts as one attempt of the step's Retry, as when a handler hangs. A dispatcher retries an
// ordinary error itself; see [Scenario.WhenHandlerReturns].
func (s *Scenario) WhenReply(step string, state saga.ReplyState, reason ...string) *Scenario {
	s.t.Helper()
	return s.whenResult("WhenReply", step, func(*sentCommand) flow.Reply {
		return flow.Reply{State: state, Reason: strings.Join(reason, " ")}
	})
}

// WhenHandlerReturns is like [Scenario.WhenReply], but takes the error of the command's handler, or nil for a success.
// The error has the same meaning as in [Scenario.WhenCallReturns]. Use bus.Refuse to give a refusal its code, also for
// the refusal of an aggregate. A scenario knows no declared errors, so an unmarked one is a fault.
func (s *Scenario) WhenHandlerReturns(step string, err error) *Scenario {
	s.t.Helper()
	const method = "WhenHandlerReturns"
	return s.whenResult(method, step, func(c *sentCommand) flow.Reply {
		return replyOf(c, err)
	})
}

// whenResult delivers a result for each command that step names.
func (s *Scenario) whenResult(method, step string, result func(*sentCommand) flow.Reply) *Scenario {
	s.t.Helper()
	s.requireChecked(method)
	named := s.commandsNamed(step)
	switch {
	case len(named) > 0:
	case s.hasItems(step):
		s.fatalf("%s: no item of step %q awaits a result", method, step)
	default:
		s.fatalf("%s: no command of step %q was sent", method, step)
	}
	for _, c := range named {
		s.deliverReply(method, c, result(c))
	}
	s.afterWhen = true
	return s
}

// replyOf returns a dispatcher's reply to a command whose handler returns err in every attempt.
func replyOf(c *sentCommand, err error) flow.Reply {
	if err == nil {
		return flow.Reply{State: flow.ReplyDone}
	}
	if refusal, ok := errors.AsType[*sentinel.Refusal](err); ok && sentinel.Marked[*sentinel.Refusal](err) {
		return flow.Reply{State: flow.ReplyRefused, Code: refusal.Code, Reason: err.Error()}
	}
	if _, permanent := errors.AsType[*sentinel.Permanent](err); permanent {
		return flow.Reply{State: flow.ReplyFailed, Code: flow.CodePermanent, Reason: err.Error()}
	}
	return flow.Reply{State: flow.ReplyFailed, Code: commands.CodeExhausted, Reason: err.Error(), Attempts: max(0, c.Retry.Attempts)}
}

// confirm reports that a command without a result value was executed.
func (s *Scenario) confirm(method string, c *sentCommand) {
	s.t.Helper()
	s.deliverReply(method, c, flow.Reply{State: flow.ReplyDone})
}

func (s *Scenario) deliverReply(method string, c *sentCommand, r flow.Reply) {
	s.t.Helper()
	if !slices.Contains([]flow.ReplyState{flow.ReplyDone, flow.ReplyRefused, flow.ReplyExpired, flow.ReplyFailed}, r.State) {
		s.fatalf("%s: %q is not a result: use saga.ReplyDone, ReplyRefused, ReplyExpired or ReplyFailed", method, r.State)
	}
	if r.State == flow.ReplyDone {
		s.requireExecutable(method, c)
		if call, _ := s.callOf(c.Command); call.Result != nil && r.ContentType == "" {
			s.fatalf("%s: step %q is a call whose result changes the state: use WhenCallReturns", method, c.Step)
		}
		if s.foldedResult(c.Command) != nil && r.ContentType == "" {
			s.fatalf("%s: the result of step %q changes the state: use WhenCommandReturns", method, c.Step)
		}
	}
	if !r.State.Replaces(c.result) {
		s.note("ignored, because " + c.Step + " is already " + string(c.result) + ": " + string(r.State))
		return
	}
	c.result = r.State
	r.Command = c.ID
	r.At = s.now
	s.react(method, flow.Input{Now: s.now, Origin: c.origin(), Reply: &r})
}
