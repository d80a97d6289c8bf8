package sagatest

import (
	gocmp "github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/cmptest"
)

// heldEvent is a start event, or a refused command of a reactor, that a manager would hold for an operator.
type heldEvent struct {
	flow.Input
	why     string
	checked bool
}

// ThenHolds checks that the saga holds this start event for an operator, because its key is taken or its delayed command
// has no target. For a reactor, it checks that this refused command is a dead letter. A scenario fails if it leaves
// either unchecked.
func (s *Scenario) ThenHolds(event any) *Scenario {
	s.t.Helper()
	for n := range s.held {
		if h := &s.held[n]; !h.checked && gocmp.Equal(h.Payload, event, cmptest.Everything) {
			h.checked = true
			return s
		}
	}
	s.fatalf("ThenHolds: %T%+[1]v is not held", event)
	return s
}

// WhenHeldStarts starts the run of the oldest held event, as an operator's retry does. The instance that had its key must
// have ended.
func (s *Scenario) WhenHeldStarts() *Scenario {
	s.t.Helper()
	const method = "WhenHeldStarts"
	s.requireChecked(method)
	if len(s.held) == 0 || s.parts.Reactor != nil {
		s.fatalf("%s: no event is held", method)
	}
	h := s.held[0]
	e := s.route(method, flow.Input{Now: s.now, Event: h.Event, Payload: h.Payload})
	if !e.starts || !s.instance.HasEnded() {
		s.fatalf("%s: the retry is refused: %s", method, h.why)
	}
	s.held = s.held[1:]
	s.begin(method, e.startKey, e.Input)
	return s.After(0)
}

// WhenRefused lets the handler refuse a command that a reactor has sent. Unless its trigger ignores refusals, the command
// becomes a dead letter, which [Scenario.ThenHolds] must check. Pass a [Call] for the call of a [saga.CallOn].
func (s *Scenario) WhenRefused(command any) *Scenario {
	s.t.Helper()
	s.requireChecked("WhenRefused")
	s.afterWhen = true
	var first *sentCommand
	for _, c := range s.commandsByID {
		if s.parts.Reactor != nil && c.result == "" && gocmp.Equal(c.Payload, command, cmptest.Everything) && (first == nil || c.Intent < first.Intent) {
			first = c
		}
	}
	if first == nil {
		s.fatalf("WhenRefused: a reactor has not sent %T%+[1]v: for a saga with instances, use WhenReply", command)
	}
	first.result = flow.ReplyRefused
	if !s.parts.IgnoresRefusalOf(first.Step) {
		s.held = append(s.held, heldEvent{Input: flow.Input{Payload: command}, why: "a refused command of the reactor is a dead letter: " + flow.RefusalRemedy})
	}
	return s
}

func (s *Scenario) hold(in flow.Input, cause flow.HoldCause, key string) {
	why := cause.Explain(in.Event.Type, key)
	s.held = append(s.held, heldEvent{Input: in, why: why})
	s.note(why)
}

// holdIgnored holds an input that the instance has ignored, if it is a start event of the instance's key.
func (s *Scenario) holdIgnored(in flow.Input) {
	// An event that reaches an ended run by its cause goes on to start the next run.
	if in.Event == nil || s.parts.Routing.KeepsFirst[in.Event.Type] || in.Origin != (flow.Origin{}) && s.instance.HasEnded() {
		return
	}
	if key, starts, err := s.parts.Machine.Starts(in.Event, in.Payload); err == nil && starts && key == s.instance.Key {
		s.hold(in, flow.KeyTakenCause(s.parts.Machine), key)
	}
}

// requireHeldChecked fails the test for each held event that it has not checked.
func (s *Scenario) requireHeldChecked() {
	s.t.Helper()
	for _, h := range s.held {
		if !h.checked && !s.t.Failed() {
			s.t.Errorf("sagatest: %s; if this is intended, check it with ThenHolds\n  held: %T%+[2]v", h.why, h.Payload)
		}
	}
}
