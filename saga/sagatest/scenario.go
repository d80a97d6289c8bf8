package sagatest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/cmptest"
	"github.com/daybook-go/daybook/saga"
)

// StartedAt is the virtual time at which every scenario starts.
var StartedAt = time.Date(2024, time.February, 29, 12, 0, 0, 0, time.UTC)

// defaultStream is the stream of events until [Scenario.In] sets another.
var defaultStream = eventstore.NewStreamID("scenario", "1")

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

	startEvent  *eventstore.RecordedEvent // of the instance
	preceding   []routedEvent             // the answers that were delivered before the first start
	afterEnd    []routedEvent             // the answers that the run has ignored since its end
	elapsed     []string                  // the new timers whose time may have passed
	held        []heldEvent               // in order of arrival
	failOnDrops bool

	unchecked    []flow.Command // sent, and not yet checked by a Then method
	commandsByID map[uuid.UUID]*sentCommand
	afterWhen    bool // a When method has run since the last Given
	history      []string
	preparer     preparer

	events       []eventstore.RecordedEvent
	repeats      replaycheck.Series // see repeat
	changedState *replaycheck.Fault // see guardState
}

// For returns a scenario in which no instance has started yet. An invalid definition fails the test.
func For(t testing.TB, def saga.Definition) *Scenario {
	t.Helper()
	parts, err := flow.PartsOf(def)
	if err != nil {
		t.Fatalf("sagatest: invalid definition:\n%v", err)
	}
	s := &Scenario{
		t: t, def: def, parts: parts, now: StartedAt, stream: defaultStream,
		timers: map[string]time.Time{}, timerActions: map[string]string{}, commandsByID: map[uuid.UUID]*sentCommand{},
		preparer: preparer{payloads: map[string]any{}},
	}
	s.checkPurity()
	t.Cleanup(s.requireHeldChecked)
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
		s.deliverEvent("Given", e, s.inferCause)
	}
	s.unchecked, s.afterWhen = nil, false
	return s
}

// When delivers an event. If no instance is active and the event is a start event, it starts one.
//
// An event for which the definition declares a key is routed by that key, which must be the instance's. A manager
// delivers any other event only if a command of the instance caused it. In a [saga.Process], When attributes the event
// to the last command of the step that lists it as an answer. In a [saga.Flow], it attributes the event to the one
// command that is pending; see the package documentation. Otherwise it fails the test. Use [Scenario.WhenCausedBy] to
// name the cause, and [Scenario.WhenKeyed] for an event that has none.
func (s *Scenario) When(event any) *Scenario {
	s.t.Helper()
	return s.when("When", event, s.inferCause)
}

// WhenCausedBy delivers an event that was caused by the last command of a step, or of that name in a
// [saga.Flow]. An item of a step with Each is named "step:key".
func (s *Scenario) WhenCausedBy(step string, event any) *Scenario {
	s.t.Helper()
	return s.WhenCausedByAttempt(step, 0, event)
}

// WhenCausedByAttempt delivers an event that was caused by the nth command of a step, counted from 1. If n is 0, it
// uses the last command.
func (s *Scenario) WhenCausedByAttempt(step string, n int, event any) *Scenario {
	s.t.Helper()
	return s.when("WhenCausedBy", event, func(method string, _ routedEvent) *sentCommand {
		s.t.Helper()
		return s.commandOf(method, step, n)
	})
}

// WhenKeyed delivers an event that no command caused, such as a customer's action, and routes it by its key.
func (s *Scenario) WhenKeyed(event any) *Scenario {
	s.t.Helper()
	return s.when("WhenKeyed", event, func(method string, e routedEvent) *sentCommand {
		s.t.Helper()
		if len(e.keys) == 0 && !e.starts {
			s.fatalf("%s: %T has no declared key: use OnKey or ReactKey in the definition", method, e.Payload)
		}
		return nil
	})
}

func (s *Scenario) when(method string, event any, cause causeFinder) *Scenario {
	s.t.Helper()
	s.requireChecked(method)
	s.deliverEvent(method, event, cause)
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
	return slices.DeleteFunc(slices.Clone(commands), func(c flow.Command) bool { return c.Direction == flow.End && c.Step != flow.CancelRefusedStep })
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
	s.repeatEvent(e)
	return e, decoded
}

func (s *Scenario) begin(method, key string, in flow.Input) {
	s.t.Helper()
	ref := flow.Ref{Saga: s.def.Name(), Key: key, Run: 1}
	if s.instance != nil && s.instance.Key == key {
		ref.Run = s.instance.Run + 1
	}
	if len(s.timers) > 0 { // a manager would continue both runs
		s.fatalf("%s: %T starts a new run, but the last was reopened and still has timers (%s): a scenario follows only one run, so finish that first",
			method, in.Payload, s.timerNames())
	}
	s.startEvent = in.Event
	s.runTwice(method, in, func() (*flow.Instance, flow.Effects, error) {
		return s.parts.Machine.Begin(s.t.Context(), s.preparer, ref, s.ownPayload(in))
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
		fx, err := s.parts.Machine.React(s.t.Context(), s.preparer, i, s.ownPayload(in))
		return i, fx, err
	})
}

func (s *Scenario) runReactor(method string, in flow.Input) {
	s.t.Helper()
	var both [2][]flow.Command
	for n := range both {
		var err error
		if both[n], err = s.parts.Reactor.Commands(s.t.Context(), s.preparer, flow.EventPart{Event: in.Event, Payload: s.ownPayload(in).Payload}); err != nil {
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
