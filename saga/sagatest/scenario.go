package sagatest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/testkit/cmptest"
	"github.com/daybook-go/daybook/saga"
)

// StartedAt is the virtual time at which every scenario starts.
var StartedAt = time.Date(2024, time.February, 29, 12, 0, 0, 0, time.UTC)

// Scenario drives one instance of a saga through a test. Its methods return the scenario, so that calls can be chained.
// It must be used only from the test's goroutine.
type Scenario struct {
	t     testing.TB
	def   saga.Definition
	parts flow.Parts

	now          time.Time
	stream       eventstore.StreamID
	eventCount   int
	instance     *flow.Instance       // nil until an instance starts
	timers       map[string]time.Time // due times by timer name
	timerActions map[string]string    // by timer name, a description of its effect

	unchecked    []flow.Command // sent, and not yet checked by a Then method
	commandsByID map[uuid.UUID]flow.Command
	afterWhen    bool // a When method has run since the last Given
	history      []string
	preparer     preparer
}

// For returns a scenario in which no instance has started yet. An invalid definition fails the test.
func For(t testing.TB, def saga.Definition) *Scenario {
	t.Helper()
	parts, err := def.Parts()
	if err != nil {
		t.Fatalf("sagatest: invalid definition:\n%v", err)
	}
	s := &Scenario{
		t: t, def: def, parts: parts, now: StartedAt, stream: eventstore.NewStreamID("scenario", "1"),
		timers: map[string]time.Time{}, timerActions: map[string]string{}, commandsByID: map[uuid.UUID]flow.Command{},
		preparer: preparer{payloads: map[string]any{}},
	}
	t.Cleanup(func() {
		if left := withoutFinal(s.unchecked); len(left) > 0 && !t.Failed() {
			t.Errorf("sagatest: unchecked commands %s: end the scenario with ThenSends or ThenCompensates%s", describeCommands(left), s.report())
		}
	})
	return s
}

// In sets the stream of the following events, such as "order-812". The default is "scenario-1". The stream matters if
// the saga takes its keys from stream IDs, or matches answers by key.
func (s *Scenario) In(stream string) *Scenario {
	s.t.Helper()
	id, err := eventstore.ParseStreamID(stream)
	if err != nil {
		s.fatalf("In: %v", err)
	}
	s.stream = id
	return s
}

// Given delivers events in order, like [Scenario.When], and ignores the commands that they cause.
func (s *Scenario) Given(events ...any) *Scenario {
	s.t.Helper()
	s.requireChecked("Given")
	for _, e := range events {
		s.deliverEvent("Given", e, s.routeEvent)
	}
	s.unchecked, s.afterWhen = nil, false
	return s
}

// When delivers an event. If no instance is active and the event is a start event, it starts one.
//
// An event for which the definition declares a key is routed by that key, which must be the instance's. Any other event
// counts as the answer to the last command of the step that waits for it. Use [Scenario.WhenCausedBy] or
// [Scenario.WhenKeyed] if that is ambiguous.
func (s *Scenario) When(event any) *Scenario {
	s.t.Helper()
	return s.when("When", event, s.routeEvent)
}

// WhenCausedBy delivers an event that was caused by the last command of a step.
func (s *Scenario) WhenCausedBy(step string, event any) *Scenario {
	s.t.Helper()
	return s.WhenCausedByAttempt(step, 0, event)
}

// WhenCausedByAttempt delivers an event that was caused by the nth command of a step, counted from 1. If n is 0, it
// uses the last command.
func (s *Scenario) WhenCausedByAttempt(step string, n int, event any) *Scenario {
	s.t.Helper()
	return s.when("WhenCausedBy", event, func(method string, in *flow.Input) {
		s.t.Helper()
		s.routeByCause(method, step, n, in)
	})
}

// WhenKeyed delivers an event that no command caused, and routes it by its key.
func (s *Scenario) WhenKeyed(event any) *Scenario {
	s.t.Helper()
	return s.when("WhenKeyed", event, func(method string, in *flow.Input) {
		s.t.Helper()
		if !s.routeByKey(method, in) {
			s.fatalf("%s: %T has no declared key: use OnKey or ReactKey in the definition", method, in.Payload)
		}
	})
}

func (s *Scenario) when(method string, event any, route func(string, *flow.Input)) *Scenario {
	s.t.Helper()
	s.requireChecked(method)
	s.deliverEvent(method, event, route)
	s.afterWhen = true
	return s
}

// requireChecked fails the test if the previous When sent commands that no Then method has checked.
func (s *Scenario) requireChecked(method string) {
	s.t.Helper()
	if left := withoutFinal(s.unchecked); len(left) > 0 && s.afterWhen {
		s.fatalf("%s: unchecked commands %s: call ThenSends or ThenCompensates first", method, describeCommands(left))
	}
	s.unchecked = nil
}

// withoutFinal returns the commands that a test must check. It omits the saga's final command, which the final state
// implies.
func withoutFinal(commands []flow.Command) []flow.Command {
	return slices.DeleteFunc(slices.Clone(commands), func(c flow.Command) bool { return c.Direction == flow.End })
}

// deliverEvent encodes and decodes an event and passes it to the saga. route decides how it reaches an existing
// instance.
func (s *Scenario) deliverEvent(method string, event any, route func(string, *flow.Input)) {
	s.t.Helper()
	in := flow.Input{Now: s.now}
	in.Event, in.Payload = s.record(method, event)
	if s.parts.Reactor != nil {
		s.runReactor(method, in)
		return
	}
	if s.instance == nil || s.instance.State.Over() {
		key, starts, err := s.parts.Machine.Starts(in.Event, in.Payload)
		if err != nil {
			s.fatalf("%s: %T: %v", method, event, err)
		}
		if starts {
			s.begin(method, key, in)
			return
		}
	}
	if s.instance == nil {
		s.fatalf("%s: %T is not a start event, and no instance has started: deliver a start event first", method, event)
	}
	route(method, &in)
	s.react(method, in)
}

// record encodes an event and returns it as a recorded event, together with its decoded payload.
func (s *Scenario) record(method string, event any) (*eventstore.RecordedEvent, any) {
	s.t.Helper()
	data, err := s.parts.Events.Encode(event)
	if err != nil {
		s.fatalf("%s: %T cannot be encoded: %v", method, event, err)
	}
	s.eventCount++
	data.ID = uuid.NewSHA1(uuid.NameSpaceOID, fmt.Appendf(nil, "event %d", s.eventCount))
	e := &eventstore.RecordedEvent{
		EventData: data, Stream: s.stream, Version: eventstore.Version(s.eventCount), Position: eventstore.PositionAt(int64(s.eventCount)),
		PartitionKey: s.stream.String(), RecordedAt: s.now,
	}
	decoded, err := s.parts.Events.Decode(*e)
	if err != nil {
		s.fatalf("%s: %T cannot be decoded: %v", method, event, err)
	}
	if diff := diffDecoded(event, decoded); diff != "" {
		s.fatalf("%s: %T changes when it is stored (-original +decoded):\n%s", method, event, diff)
	}
	return e, decoded
}

// routeEvent routes an event by its key if it has one, and otherwise to the only step that it can answer.
func (s *Scenario) routeEvent(method string, in *flow.Input) {
	s.t.Helper()
	if s.routeByKey(method, in) {
		return
	}
	if _, starts, err := s.parts.Machine.Starts(in.Event, in.Payload); err == nil && starts {
		in.ByKey = true // a duplicate start event for the active instance
		return
	}
	var waiting, others []string
	if asker, ok := s.parts.Machine.(flow.AnswerMatcher); ok {
		for _, step := range asker.AnsweredBy(s.instance, in.Event.Type) {
			if s.instance.Step(step).State == flow.Waiting {
				waiting = append(waiting, step)
			} else {
				others = append(others, step)
			}
		}
	}
	if len(waiting) == 0 {
		waiting = others
	}
	switch len(waiting) {
	case 0:
		s.fatalf("%s: %T answers no command that was sent, and has no declared key", method, in.Payload)
	case 1:
		s.routeByCause(method, waiting[0], 0, in)
	default:
		s.fatalf("%s: %T can answer several steps (%s): choose one with WhenCausedBy", method, in.Payload, strings.Join(waiting, ", "))
	}
}

// routeByKey routes an event by its key, and reports whether it has one. The key of another instance fails the test.
func (s *Scenario) routeByKey(method string, in *flow.Input) bool {
	s.t.Helper()
	keys, err := s.parts.Machine.Keys(in.Event, in.Payload)
	if err != nil {
		s.fatalf("%s: get the key of %T: %v", method, in.Payload, err)
	}
	if len(keys) > 0 && !slices.Contains(keys, s.instance.Key) {
		s.fatalf("%s: %T has key %q, want %q: correct the event, or set its stream with In", method, in.Payload, keys[0], s.instance.Key)
	}
	in.ByKey = len(keys) > 0
	return in.ByKey
}

// routeByCause marks the input as caused by the nth command of a step, or by the last one if n is 0.
func (s *Scenario) routeByCause(method, step string, n int, in *flow.Input) {
	s.t.Helper()
	p := s.instance.Step(step)
	if p == nil || p.Intent == 0 {
		s.fatalf("%s: no command of step %q was sent", method, step)
	}
	n = cmp.Or(n, p.Intent)
	in.Origin = flow.Origin{ID: flow.CommandID(s.instance.Ref, step, flow.Do, n), Step: step, Direction: flow.Do, Intent: n}
	in.Event.Metadata.CausationID = in.Origin.ID.String()
}

func (s *Scenario) begin(method, key string, in flow.Input) {
	s.t.Helper()
	ref := flow.Ref{Saga: s.def.Name(), Key: key, Run: 1}
	if s.instance != nil {
		ref.Run = s.instance.Run + 1
		if key != s.instance.Key {
			s.fatalf("%s: %T starts instance %q, want %q: a scenario follows only one key", method, in.Payload, key, s.instance.Key)
		}
	}
	s.runTwice(method, in, func() (*flow.Instance, flow.Effects, error) {
		return s.parts.Machine.Begin(s.t.Context(), s.preparer, ref, in)
	})
}

func (s *Scenario) react(method string, in flow.Input) {
	s.t.Helper()
	if err := s.tryReact(method, in); err != nil {
		s.fatalf("%s: the reaction failed: %v", method, err)
	}
}

// tryReact passes an input to the instance. It returns an error if an operator's action is refused; other errors fail
// the test.
func (s *Scenario) tryReact(method string, in flow.Input) error {
	s.t.Helper()
	before := s.instance
	return s.runTwice(method, in, func() (*flow.Instance, flow.Effects, error) {
		i := s.roundTrip(method, before)
		fx, err := s.parts.Machine.React(s.t.Context(), s.preparer, i, in)
		return i, fx, err
	})
}

func (s *Scenario) runReactor(method string, in flow.Input) {
	s.t.Helper()
	var both [2][]flow.Command
	for n := range both {
		var err error
		if both[n], err = s.parts.Reactor.Commands(s.t.Context(), s.preparer, flow.EventPart{Event: in.Event, Payload: in.Payload}); err != nil {
			s.fatalf("%s: the reaction failed: %v", method, err)
		}
	}
	if diff := gocmp.Diff(both[0], both[1], cmptest.Everything); diff != "" {
		s.fatalf("%s: the reaction is not pure (-first +second):\n%s", method, diff)
	}
	s.history = append(s.history, "          "+in.Event.Type)
	s.checkCopies(method, in, nil, both[0])
	s.applyEffects(flow.Effects{Commands: both[0]})
}
