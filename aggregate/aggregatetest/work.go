package aggregatetest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/command/validation"
)

// WorkScenario tests a unit of work against events in any streams. It runs [aggregate.Transact] on a memory store, so
// boundaries and unique keys apply. It is not safe for concurrent use.
type WorkScenario struct {
	t     testing.TB
	store *memory.Store
	end   eventstore.Position // of the last event in the store
	at    time.Time           // of the next events; zero for the real time

	checker *replaycheck.Checker
	replays replaycheck.Series
	log     []eventstore.RecordedEvent

	unchecked     bool // the outcome of the last When has not been checked yet
	appended      []eventstore.RecordedEvent
	resultChecked bool // but its result has
	result        any  // of WhenCommand
	err           error
}

// ForWork starts a scenario with an empty store.
//
//	s := aggregatetest.ForWork(t)
//	users := aggregate.NewRepository(s.Store(), UserType)
//	s.Given(aggregatetest.In(users, "ada", Registered{Email: "a@example.com"})).
//		When(func(w *aggregate.Work) error { return users.In(w, "bob").Decide(Register{Email: "a@example.com"}.Decide) }).
//		ThenError(eventstore.ErrTaken)
func ForWork(t testing.TB) *WorkScenario {
	t.Helper()
	s := &WorkScenario{t: t, checker: replaycheck.NewChecker(nil)}
	s.store = memory.New(memory.Config{Clock: s.now})
	t.Cleanup(func() {
		t.Helper()
		if s.unchecked && !s.resultChecked && !t.Failed() {
			t.Errorf("aggregatetest: the outcome of the last When was not checked: end the scenario with Then or ThenError")
		}
		reportFaults(t, s.replays.Finish())
	})
	return s
}

// Store returns the store for the scenario's repositories.
func (s *WorkScenario) Store() *memory.Store { return s.store }

// At sets the time at which the events of the following steps are recorded, for [aggregate.NewTimedBoundary]. The
// default is the real time.
func (s *WorkScenario) At(t time.Time) *WorkScenario {
	s.at = t
	return s
}

func (s *WorkScenario) now() time.Time {
	if s.at.IsZero() {
		return time.Now()
	}
	return s.at
}

// Events holds events of one aggregate. Create it with [In].
type Events struct {
	stream   eventstore.StreamID
	catalog  *eventstore.Catalog
	payloads []any
	decide   func(*aggregate.Work) error
}

// In places events in the aggregate with the given id. Each event must be an E.
func In[S, E any](repository *aggregate.Repository[S, E], id string, events ...any) Events {
	return Events{repository.Type().Stream(id), repository.Type().Catalog(), events, func(w *aggregate.Work) error {
		return repository.In(w, id).Decide(func(S) (typed []E, _ error) {
			for _, event := range events {
				e, ok := event.(E)
				if !ok {
					return nil, fmt.Errorf("%T is not an event of this aggregate", event)
				}
				typed = append(typed, e)
			}
			return typed, nil
		})
	}}
}

// Given appends events to the history, in this order. They must respect the unique keys.
func (s *WorkScenario) Given(history ...Events) *WorkScenario {
	s.t.Helper()
	for _, events := range history {
		if s.run("Given", events.decide); s.err != nil {
			s.t.Fatalf("aggregatetest: Given: %s: %v", events.stream, s.err)
		}
	}
	return s
}

// When runs a unit of work, and appends its events to the history.
func (s *WorkScenario) When(run func(*aggregate.Work) error) *WorkScenario {
	s.t.Helper()
	s.run("When", run)
	s.unchecked = true
	return s
}

// WhenCommand is When for the function of a daybook.Transaction. It calls the command's Validate first.
// [WorkScenario.ThenResult] checks its result.
func (s *WorkScenario) WhenCommand[C, R any](decide func(context.Context, *aggregate.Work, C) (R, error), command C) *WorkScenario {
	s.t.Helper()
	return s.When(func(w *aggregate.Work) (err error) {
		if err := validation.Check(&command); err != nil {
			return err
		}
		s.result, err = decide(stage.Deciding(context.Background()), w, command)
		return err
	})
}

// ThenResult asserts that the last WhenCommand succeeded with this result. It may precede or follow Then.
func (s *WorkScenario) ThenResult(want any) *WorkScenario {
	s.t.Helper()
	if s.err != nil {
		s.t.Fatalf("aggregatetest: ThenResult: the unit of work failed: %v", s.err)
	}
	if diff := cmp.Diff(want, s.result, everything, cmpopts.EquateEmpty()); diff != "" {
		s.t.Fatalf("aggregatetest: ThenResult: the result differs (-want +got):\n%s", diff)
	}
	s.resultChecked = true
	return s
}

// Then asserts that the unit of work appended exactly these events. Their order matters only within a stream.
func (s *WorkScenario) Then(events ...Events) *WorkScenario {
	s.t.Helper()
	if s.check("Then"); s.err != nil {
		s.t.Fatalf("aggregatetest: Then: the unit of work failed: %v", s.err)
	}
	want, got, catalogs := map[string][]any{}, map[string][]any{}, map[string]*eventstore.Catalog{}
	for _, e := range events {
		catalogs[e.stream.Category] = e.catalog
		if len(e.payloads) > 0 {
			want[e.stream.String()] = append(want[e.stream.String()], e.payloads...)
		}
	}
	for _, e := range s.appended {
		var payload any = e.Type // all that is known of an event in an unexpected category
		if catalog := catalogs[e.Stream.Category]; catalog != nil {
			var err error
			if payload, err = catalog.Decode(e); err != nil {
				s.t.Fatalf("aggregatetest: Then: %v", err)
			}
		}
		got[e.Stream.String()] = append(got[e.Stream.String()], payload)
	}
	if diff := cmp.Diff(want, got, everything, cmpopts.EquateEmpty()); diff != "" {
		s.t.Fatalf("aggregatetest: Then: events differ (-want +got):\n%s", diff)
	}
	return s
}

// ThenError asserts that the unit of work failed with an error that matches target, according to [errors.Is].
func (s *WorkScenario) ThenError(target error) *WorkScenario {
	s.t.Helper()
	if s.check("ThenError"); s.err == nil || !errors.Is(s.err, target) {
		s.t.Fatalf("aggregatetest: ThenError: got the error %v, want %v", s.err, target)
	}
	return s
}

// run executes a unit of work, and records its outcome.
func (s *WorkScenario) run(step string, run func(*aggregate.Work) error) {
	s.t.Helper()
	if s.unchecked && !s.resultChecked {
		s.t.Fatalf("aggregatetest: %s: the outcome of the previous When was not checked: call Then or ThenError first", step)
	}
	s.appended = nil
	s.result = nil
	s.resultChecked = false
	_, s.err = aggregate.Transact(context.Background(), s.store, run, aggregate.WithObserver(checking{checker: s.checker}))
	for e, err := range s.store.ReadAll(context.Background(), s.end, eventstore.Filter{}) {
		if err != nil {
			s.t.Fatalf("aggregatetest: %s: %v", step, err)
		}
		s.appended, s.end = append(s.appended, e), e.Position
	}
	s.log = append(s.log, s.appended...)
	reportFaults(s.t, s.replays.Verify(s.log, func() []replaycheck.History { return s.checker.Histories(s.log) }))
}

func (s *WorkScenario) check(step string) {
	s.t.Helper()
	if !s.unchecked {
		s.t.Fatalf("aggregatetest: %s: there is no outcome to check: call When first", step)
	}
	s.unchecked = false
}
