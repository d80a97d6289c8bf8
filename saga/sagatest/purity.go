package sagatest

import (
	"cmp"
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

func (s *Scenario) subject() replaycheck.Subject {
	return replaycheck.Subject{Kind: "saga", Name: s.def.Name()}
}

// checkPurity fails the test if a function changes a state that it may only read.
func (s *Scenario) checkPurity() {
	s.t.Helper()
	if m, ok := s.parts.Machine.(flow.Guardable); ok {
		s.parts.Machine = m.Guarded(s.guardState)
	}
}

func (s *Scenario) guardState(function string, state any) (done func()) {
	guard := replaycheck.NewGuard(s.subject(), state)
	return func() { s.changedState = cmp.Or(s.changedState, guard.Changed(function)) }
}

// ownPayload decodes the event again. A fold may keep and change its maps, so two runs must not share them.
func (s *Scenario) ownPayload(in flow.Input) flow.Input {
	if in.Event != nil {
		in.Payload, _ = s.parts.Events.Decode(*in.Event) // record has decoded it before
	}
	return in
}

// repeat fails the test if further calls differ. That finds what two calls in a row can miss, such as a clock that is
// read in seconds, or the order of a small map. input names the call's input.
func (s *Scenario) repeat(input string, call func() (any, error)) {
	s.t.Helper()
	start := func() replaycheck.Run {
		var result any
		return replaycheck.Run{
			State: func() any { return result },
			Apply: func(eventstore.RecordedEvent) (err error) {
				result, err = call()
				return err
			},
		}
	}
	histories := []replaycheck.History{{
		Fold:    replaycheck.Fold{Subject: s.subject(), Catalog: s.parts.Events, Start: start},
		Events:  []eventstore.RecordedEvent{{EventData: eventstore.EventData{Type: input}}},
		Earlier: s.events,
	}}
	for _, fault := range s.repeats.Verify(s.events, func() []replaycheck.History { return histories }) {
		s.t.Errorf("sagatest: %s", fault.Explain())
	}
}

// outcome is what the functions of a definition determine.
type outcome struct {
	StartKey string
	Keys     []string
	State    any
	Commands []addressed
	Timers   []flow.Timer
}

type addressed struct {
	Step, To string
	Payload  any
}

func outcomeOf(state any, fx flow.Effects) outcome {
	o := outcome{State: state, Timers: fx.Timers}
	for _, c := range fx.Commands {
		o.Commands = append(o.Commands, addressed{c.Step, c.Target, c.Payload})
	}
	return o
}

func (s *Scenario) repeatReaction(method string, in flow.Input, run func() (*flow.Instance, flow.Effects, error)) {
	s.t.Helper()
	input := method
	if in.Event != nil {
		input = in.Event.Type
	}
	s.repeat(input, func() (any, error) {
		i, fx, err := run()
		if err != nil {
			return nil, err
		}
		return outcomeOf(i.Data, fx), nil
	})
}

// repeatEvent repeats the functions that receive an event without a state: those of keys, or those of a reactor.
func (s *Scenario) repeatEvent(e *eventstore.RecordedEvent) {
	s.t.Helper()
	s.events = append(s.events, *e)
	s.repeat(e.Type, func() (any, error) {
		payload := s.ownPayload(flow.Input{Event: e}).Payload
		if s.parts.Reactor != nil {
			commands, err := s.parts.Reactor.Commands(context.Background(), s.preparer, flow.EventPart{Event: e, Payload: payload})
			return outcomeOf(nil, flow.Effects{Commands: commands}), err
		}
		startKey, _, err := s.parts.Machine.Starts(e, payload)
		if err != nil {
			return nil, err
		}
		keys, err := s.parts.Machine.Keys(e, payload)
		return outcome{StartKey: startKey, Keys: keys}, err
	})
}
