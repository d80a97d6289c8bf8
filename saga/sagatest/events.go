package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// routedEvent is an event, with the ways in which it can reach an instance.
type routedEvent struct {
	flow.Input
	starts   bool     // it is a start event
	startKey string   // the key of the instance that it starts
	keys     []string // the keys that it is routed to
	answers  bool     // it reaches the instance whose command caused it
}

// causeFinder returns the command of the instance that caused an event, or nil if none did.
type causeFinder func(method string, e routedEvent) *sentCommand

// deliverEvent encodes and decodes an event, and passes it to the saga. It follows the manager's order: by cause, as a
// start event, then by key. A run receives the event once.
func (s *Scenario) deliverEvent(method string, event any, findCause causeFinder) {
	s.t.Helper()
	in := flow.Input{Now: s.now}
	in.Event, in.Payload = s.record(method, event)
	if s.parts.Reactor != nil {
		s.runReactor(method, in)
		return
	}
	e := s.route(method, in)
	if checker, ok := s.parts.Machine.(flow.TargetChecker); ok && checker.LacksTarget(in.Event, in.Payload) {
		s.hold(in, flow.TargetMissing, "")
		return
	}
	if s.instance == nil {
		if !e.starts {
			s.keepPreceding(method, e)
			return
		}
		s.begin(method, e.startKey, in)
		s.deliverPreceding(method)
		return
	}
	key := s.instance.Key
	cause := findCause(method, e)
	if cause != nil {
		s.recordCause(method, cause, in)
	}
	byCause := cause != nil && e.answers
	starts := e.starts && e.startKey == key
	e.ByKey = slices.Contains(e.keys, key)
	if byCause {
		e.Origin = cause.origin()
		s.react(method, e.Input)
	}
	switch {
	case starts && (s.instance.HasEnded() || s.delayedCommandHasEvent()):
		s.preceding, s.afterEnd = s.afterEnd, nil
		s.begin(method, key, in)
		s.deliverPreceding(method)
	case byCause:
	case starts:
		s.react(method, e.Input)
	case e.ByKey:
		s.reactByKey(method, e, cause != nil)
	case e.starts && s.instance.HasEnded() && s.parts.Routing.OnlyEventIDs():
		s.begin(method, e.startKey, in)
	case e.starts:
		s.fatalf("%s: %T starts instance %q, want %q: a scenario follows only one key, so test overlapping instances with package daybooktest",
			method, event, e.startKey, key)
	case len(e.keys) > 0:
		s.fatalf("%s: %T has key %q, want %q: correct the event, or set its stream with In", method, event, e.keys[0], key)
	default:
		s.note(in.Event.Type + " does not reach the instance")
	}
}

// delayedCommandHasEvent reports whether the saga is a delayed command that has caused an event, which frees its key.
func (s *Scenario) delayedCommandHasEvent() bool {
	return s.parts.Machine.Kind() == "after" && len(s.instance.Steps) > 0 && s.lastCommand(s.instance.Steps[0].Name).answer != nil
}

func (s *Scenario) route(method string, in flow.Input) routedEvent {
	s.t.Helper()
	m := s.parts.Machine
	startKey, starts, err := m.Starts(in.Event, in.Payload)
	if err != nil {
		s.fatalf("%s: %T: %v", method, in.Payload, err)
	}
	keys, err := m.Keys(in.Event, in.Payload)
	if err != nil {
		s.fatalf("%s: get the key of %T: %v", method, in.Payload, err)
	}
	return routedEvent{Input: in, starts: starts, startKey: startKey, keys: keys, answers: m.Answers(in.Event)}
}

// recordCause marks the input's event as caused by c.
func (s *Scenario) recordCause(method string, c *sentCommand, in flow.Input) {
	s.t.Helper()
	s.requireExecutable(method, c)
	in.Event.Metadata.CausationID = c.ID.String()
	c.answer = in.Event
}
