package saga

import (
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// secondStart says what becomes of a start event whose key is taken. The zero value holds it too.
type secondStart int

const (
	holdSecond secondStart = iota + 1
	keepFirst
)

// KeepFirst declares that one instance serves all start events that arrive while it runs. The saga only notes them in the
// history of that instance:
//
//	Start: saga.StartOn(begin).KeepFirst()
func (s Start[S]) KeepFirst() Start[S] { return s.with(keepFirst) }

// HoldSecond declares the default: a start event whose key is taken is held for an operator. App.Migrate asks for this or
// for [Start.KeepFirst] if release 0.7, which dropped such events, has installed the saga.
func (s Start[S]) HoldSecond() Start[S] { return s.with(holdSecond) }

func (s Start[S]) with(second secondStart) Start[S] {
	s.on = slices.Clone(s.on)
	for n := range s.on {
		s.on[n].second = second
	}
	return s
}

// KeepFirst declares that one delayed command serves all start events of its key until it has been executed, as one
// reminder does. The later events change neither the command nor its time.
func KeepFirst() AfterOption { return AfterOption{second: keepFirst} }

// HoldSecond declares the default: a delayed command whose key is taken is held for an operator. App.Migrate asks for this,
// for [KeepFirst] or for [KeyedBy] if release 0.7, which dropped such commands, has installed the definition.
func HoldSecond() AfterOption { return AfterOption{second: holdSecond} }

// startQuestions returns a question for each start that does not say what becomes of a second event.
func (m *baseMachine) startQuestions() (questions []flow.Question) {
	for _, eventType := range slices.Sorted(maps.Keys(m.starts)) {
		start := m.starts[eventType]
		if start.second != 0 || start.source == flow.KeyFromEvent {
			continue
		}
		q := flow.Question{
			Case: fmt.Sprintf("a second %q was dropped while its instance ran, and would now be held for an operator", eventType),
			Remedy: "add .KeepFirst() to the start to ignore it, as in saga.StartOn(begin).KeepFirst(), or .HoldSecond() to hold it; " +
				"or write saga.StartOnEach(begin) in a new Version to start an instance for each",
			OfStart: true,
		}
		if m.kind == "after" {
			q.Case = fmt.Sprintf("a second %q was dropped while a command of its key waited, and would now be held for an operator", eventType)
			q.Remedy = "pass saga.KeepFirst() to saga.After to ignore it, saga.HoldSecond() to hold it, or saga.KeyedBy(key) with a key for each command"
			q.IfDropped = start.source == flow.KeyFromFunction
		}
		questions = append(questions, q)
	}
	return questions
}
