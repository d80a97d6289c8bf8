package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// FailOnDrops makes the scenario fail if the saga drops an answer that precedes its start, or one for an item that it
// does not run. By default it only logs them, because a saga may drop events on purpose.
func (s *Scenario) FailOnDrops() *Scenario {
	s.failOnDrops = true
	return s
}

func (s *Scenario) reportDrop(method string, cause flow.DropCause, in flow.Input) {
	s.t.Helper()
	f := cause.Finding(s.def.Name(), 1, in.Event.Type)
	const format = "%s: %s: %s\n  started by: %T%+[4]v\n  dropped:    %T%+[5]v"
	if s.failOnDrops {
		s.fatalf(format, method, f.Cause, f.Remedy, s.startPayload, in.Payload)
	}
	s.t.Logf("sagatest: "+format, method, f.Cause, f.Remedy, s.startPayload, in.Payload)
}

func (s *Scenario) reportStray(method string, stray flow.Stray) {
	s.t.Helper()
	f := flow.AnswerStray.Finding(s.def.Name(), 1, stray.Type)
	if s.failOnDrops {
		s.fatalf("%s: %s: %s", method, f.Cause, f.Remedy)
	}
	s.t.Logf("sagatest: %s: %s: %s", method, f.Cause, f.Remedy)
}

// keepPreceding keeps an event that is delivered before the first start. Only the answer of a Wait can count.
func (s *Scenario) keepPreceding(method string, e routedEvent) {
	s.t.Helper()
	const format = "%s: %T is not a start event, and no instance has started: deliver a start event first"
	if _, awaited := s.parts.Routing.Awaited[e.Event.Type]; len(e.keys) == 0 || !awaited {
		s.fatalf(format, method, e.Payload)
	}
	s.preceding = append(s.preceding, e)
	s.t.Cleanup(func() {
		if s.instance == nil && !s.t.Failed() {
			s.t.Errorf("sagatest: "+format, method, e.Payload)
		}
	})
}

// deliverPreceding passes the kept events to the instance that has just started, as a manager does.
func (s *Scenario) deliverPreceding(method string) {
	s.t.Helper()
	for _, e := range s.preceding {
		e.Now = s.now
		e.ByKey = true
		switch answer := s.parts.Routing.Preceding(e.Event, s.startEvent); {
		case !slices.Contains(e.keys, s.instance.Key):
			s.fatalf("%s: %T has key %q, want %q: correct the event, or set its stream with In", method, e.Payload, e.keys[0], s.instance.Key)
		case answer.Earlier == flow.EarlierGuessed:
			s.logGuesses(method, []flow.GuessAt{{Guess: flow.GuessEarlierCounts, Step: answer.Step}})
			s.react(method, e.Input)
		case answer.Earlier == flow.EarlierCounted:
			s.react(method, e.Input)
		case answer.Earlier == flow.EarlierDropped:
			s.reportDrop(method, flow.AnswerEarly, e.Input)
		}
	}
	s.preceding = nil
	s.fireElapsed(method)
}
