package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// FailOnDrops makes the scenario fail if the saga drops an answer for an item that it does not run. By default it only
// logs that, because an event may concern no item.
func (s *Scenario) FailOnDrops() *Scenario {
	s.failOnDrops = true
	return s
}

func (s *Scenario) reportStray(method string, stray flow.Stray) {
	s.t.Helper()
	f := flow.AnswerStray.Finding(s.def.Name(), 1, stray.Type)
	if s.failOnDrops {
		s.fatalf("%s: %s: %s", method, f.Cause, f.Remedy)
	}
	s.t.Logf("sagatest: %s: %s: %s", method, f.Cause, f.Remedy)
}

// keepPreceding keeps an event that is delivered before the first start.
func (s *Scenario) keepPreceding(method string, e routedEvent) {
	s.t.Helper()
	const format = "%s: %T is not a start event, and no instance has started: deliver a start event first"
	if len(e.keys) == 0 {
		s.fatalf(format, method, e.Payload)
	}
	s.preceding = append(s.preceding, e)
	s.t.Cleanup(func() {
		if s.instance == nil && !s.t.Failed() {
			s.t.Errorf("sagatest: "+format, method, e.Payload)
		}
	})
}

// deliverPreceding passes the kept events to the run that has just started, as a manager does. It fails the test for an
// event that a manager would hold.
func (s *Scenario) deliverPreceding(method string) {
	s.t.Helper()
	for _, e := range s.preceding {
		e.Now = s.now
		e.ByKey = true
		switch earlier := s.parts.Routing.Preceding([]flow.EventPart{{Event: e.Event}}, s.instance.Run == 1); {
		case !slices.Contains(e.keys, s.instance.Key):
			s.fatalf("%s: %T has key %q, want %q: correct the event, or set its stream with In", method, e.Payload, e.keys[0], s.instance.Key)
		case earlier == flow.EarlierCounted:
			s.react(method, e.Input)
		case earlier == flow.EarlierHeld && s.instance.State != flow.Completed:
			s.fatalf("%s: an App would make the instance stuck: %v", method, s.parts.Routing.EarlierError(e.Event.Type))
		}
	}
	s.preceding = nil
	s.fireElapsed(method)
}

// reactByKey passes a keyed event to the instance. If that has ended and does nothing, the event precedes the next run.
func (s *Scenario) reactByKey(method string, e routedEvent, caused bool) {
	s.t.Helper()
	ended, sent := s.instance.HasEnded(), len(s.commandsByID)
	s.react(method, e.Input)
	if ended && !caused && len(s.commandsByID) == sent {
		s.afterEnd = append(s.afterEnd, e)
	}
}
