package aggregatetest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/testkit/cmptest"
)

// Scenario tests the decisions of one aggregate against a history of events. It is not safe for concurrent use.
type Scenario[S, E any] struct {
	t       testing.TB
	typ     *aggregate.Type[S, E]
	state   S
	version eventstore.Version
	closed  bool
	journal journal

	decided   bool // When was called
	unchecked bool // the outcome of the last When has not been checked yet
	events    []E
	err       error
}

// For starts a scenario for an aggregate that has no events.
func For[S, E any](t testing.TB, typ *aggregate.Type[S, E]) *Scenario[S, E] {
	t.Helper()
	if err := upcast.Of(typ.Catalog()).CheckUntagged(nil); err != nil {
		t.Fatalf("aggregatetest: %v", err)
	}
	s := &Scenario[S, E]{t: t, typ: typ}
	s.journal.Fold = (*inner.Of(typ)).ReplayFold()
	t.Cleanup(func() {
		t.Helper()
		if s.unchecked && !t.Failed() {
			t.Errorf("aggregatetest: the outcome of the last When was not checked: end the scenario with Then, ThenError or ThenState")
		}
		reportFaults(t, s.journal.replays.Finish())
	})
	return s
}

// Given appends events to the history.
func (s *Scenario[S, E]) Given(events ...E) *Scenario[S, E] {
	s.t.Helper()
	s.requireChecked("Given")
	s.decided, s.events, s.err = false, nil, nil
	s.record("Given", events)
	return s
}

// GivenStored is like Given, but takes events in the form in which an earlier release stored them. They pass through
// the catalog's upcasters.
func (s *Scenario[S, E]) GivenStored(events ...eventstore.EventData) *Scenario[S, E] {
	s.t.Helper()
	s.Given()
	s.journal.begin(&s.state)
	for i, data := range events {
		s.version++
		recorded := eventstore.RecordedEvent{EventData: data, Stream: s.typ.Stream("scenario"), Version: s.version}
		parts, err := s.typ.Catalog().DecodeAll(recorded)
		if err != nil {
			s.t.Fatalf("aggregatetest: GivenStored: event %d: %v", i+1, err)
		}
		for _, part := range parts {
			s.state, s.closed = s.typ.Fold(s.state, part.Payload.(E)), s.typ.Closes(part.Payload.(E))
		}
		s.journal.add(recorded)
	}
	s.journal.end(s.t, &s.state)
	return s
}

// When calls decide with the current state, and appends the resulting events to the history. Like a command, it
// is refused by a closed aggregate, and fails if an opening event does not carry the state.
func (s *Scenario[S, E]) When(decide func(S) ([]E, error)) *Scenario[S, E] {
	s.t.Helper()
	s.requireChecked("When")
	s.decided, s.unchecked = true, true
	s.events, s.err = nil, nil
	if !s.closed {
		guard := replaycheck.NewGuard(s.journal.Subject, &s.state)
		s.events, s.err = decide(s.state)
		if fault := guard.Changed("the decision"); fault != nil {
			s.t.Fatalf("aggregatetest: When: %s", fault.Explain())
		}
	}
	if s.closed || s.err == nil && slices.ContainsFunc(s.events[:max(len(s.events)-1, 0)], s.typ.Closes) {
		s.events, s.err = nil, &eventstore.ClosedError{Stream: s.typ.Stream("scenario")}
	} else if s.err == nil {
		s.record("When", s.events)
	} else if len(s.events) > 0 {
		s.t.Fatalf("aggregatetest: When: the decision returned the error %q and also %d events, which would be lost: return one or the other", s.err, len(s.events))
	}
	return s
}

// Then asserts that the decision returned exactly these events, in this order. With no arguments, it asserts that the
// decision returned neither events nor an error.
func (s *Scenario[S, E]) Then(events ...E) *Scenario[S, E] {
	s.t.Helper()
	s.requireDecision("Then")
	if s.err != nil {
		s.t.Fatalf("aggregatetest: Then: the decision was refused: %v", s.err)
	}
	if len(events) == 0 && len(s.events) == 0 {
		return s
	}
	if diff := cmp.Diff(events, s.events, everything, cmpopts.EquateEmpty()); diff != "" {
		s.t.Fatalf("aggregatetest: Then: events differ (-want +got):\n%s", diff)
	}
	return s
}

// ThenError asserts that the decision returned an error that matches target, according to [errors.Is].
func (s *Scenario[S, E]) ThenError(target error) *Scenario[S, E] {
	s.t.Helper()
	s.requireDecision("ThenError")
	switch {
	case target == nil:
		s.t.Fatalf("aggregatetest: ThenError: the target is nil: use Then to expect success")
	case s.err == nil:
		s.t.Fatalf("aggregatetest: ThenError: got %s, want the error %q", describe(s.events), target)
	case !errors.Is(s.err, target):
		s.t.Fatalf("aggregatetest: ThenError: got the error %q, want %q", s.err, target)
	}
	return s
}

// ThenState asserts that the state equals want. The state includes the events of all decisions so far.
func (s *Scenario[S, E]) ThenState(want S) *Scenario[S, E] {
	s.t.Helper()
	if diff := cmp.Diff(want, s.State(), everything, cmpopts.EquateEmpty()); diff != "" {
		s.t.Fatalf("aggregatetest: ThenState: state differs (-want +got):\n%s", diff)
	}
	return s
}

// State returns the current state, for custom assertions. It fails the test if the last decision returned an error that
// was not checked with ThenError.
func (s *Scenario[S, E]) State() S {
	s.t.Helper()
	if s.unchecked && s.err != nil {
		s.t.Fatalf("aggregatetest: the decision was refused: %v", s.err)
	}
	s.unchecked = false
	return s.state
}

var everything = cmptest.Everything

// record encodes and decodes each event, checks that it is unchanged, and folds it into the state.
func (s *Scenario[S, E]) record(step string, events []E) {
	s.t.Helper()
	s.journal.begin(&s.state)
	for i, event := range events {
		s.version++
		data, err := s.typ.Catalog().Encode(event)
		if err != nil {
			s.t.Fatalf("aggregatetest: %s: event %d, %T, cannot be stored: %v", step, i+1, event, err)
		}
		recorded := eventstore.RecordedEvent{EventData: data, Stream: s.typ.Stream("scenario"), Version: s.version}
		decoded, err := s.typ.Catalog().Decode(recorded)
		if err != nil {
			s.t.Fatalf("aggregatetest: %s: event %d, %T, cannot be read back: %v", step, i+1, event, err)
		}
		readBack, ok := decoded.(E)
		if !ok {
			s.t.Fatalf("aggregatetest: %s: event %d, %T, is read back as %T", step, i+1, event, decoded)
		}
		if diff := cmp.Diff(event, readBack, everything, cmpopts.EquateEmpty(), cmpopts.EquateNaNs()); diff != "" {
			s.t.Fatalf("aggregatetest: %s: event %d, %T, differs when read back (-stored +read):\n%s", step, i+1, event, diff)
		}
		if s.closed = s.typ.Closes(readBack); step == "Given" {
			s.state = s.typ.Fold(s.state, readBack)
		} else if s.state, s.err = s.typ.Apply(s.state, readBack); s.err != nil {
			s.journal.diverged = true // the rejected event may have been folded
			return
		}
		s.journal.add(recorded)
	}
	s.journal.end(s.t, &s.state)
}

func (s *Scenario[S, E]) requireChecked(step string) {
	s.t.Helper()
	if s.unchecked {
		s.t.Fatalf("aggregatetest: %s: the outcome of the previous When was not checked: call Then or ThenError first", step)
	}
}

func (s *Scenario[S, E]) requireDecision(step string) {
	s.t.Helper()
	if !s.decided {
		s.t.Fatalf("aggregatetest: %s: there is no decision to check: call When first", step)
	}
	s.unchecked = false
}

func describe[E any](events []E) string {
	if len(events) == 0 {
		return "no events"
	}
	texts := make([]string, len(events))
	for i, event := range events {
		texts[i] = fmt.Sprintf("%T%+v", event, event)
	}
	return strings.Join(texts, ", ")
}
