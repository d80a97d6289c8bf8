package saga

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

func (p Process[S]) define() *definition {
	c := &checks{saga: p.Name, version: p.Version, catalog: p.Events}
	checkProcess(c, &p)
	m := p.machine()
	m.state = stateChain[S](c, p.StateUpcasters)
	return c.definition(flow.Parts{Machine: m, State: m.state, StartTypes: slices.Collect(maps.Keys(m.starts))}, m.diagram)
}

// compile converts the process to a machine without type parameters. It skips invalid parts, which checkProcess
// reports.
func (p *Process[S]) machine() *processMachine {
	m := &processMachine{
		core:      newCore[S](p.Name, p.Version, "process", p.Events, p.Start),
		byName:    map[string]*stepPlan{},
		byKey:     map[string]*stepPlan{},
		completed: commandOf(p.Completed), compensated: commandOf(p.Compensated),
		undoRetry: p.UndoRetry, undoDeadline: cmp.Or(p.UndoDeadline, defaultUndoDeadline),
	}
	m.undoRetry.Attempts = cmp.Or(m.undoRetry.Attempts, defaultUndoAttempts)
	for n := range p.Steps {
		s := &p.Steps[n]
		entry := &entryPlan{name: s.Name}
		if s.Together == nil {
			entry.steps = []*stepPlan{addStep(m, s, "")}
		} else {
			entry.group, entry.cond = true, condOf(s.If)
			for k := range s.Together {
				entry.steps = append(entry.steps, addStep(m, &s.Together[k], s.Name))
			}
		}
		m.entries = append(m.entries, entry)
	}
	for _, s := range m.steps {
		m.plan = append(m.plan, s.name)
	}
	m.core.settle()
	return m
}

func addStep[S any](m *processMachine, s *Step[S], group string) *stepPlan {
	plan := &stepPlan{
		name: s.Name, group: group, cond: condOf(s.If), send: commandOf(s.Send), undo: commandOf(s.Undo),
		answers: map[string]answerPlan{}, fromReply: len(s.Succeeded) == 0,
		deadline: s.Deadline, retry: s.Retry, nothingToUndo: s.NothingToUndo, pivot: s.Pivot, behind: m.pivot != nil,
	}
	for _, some := range answersOf(s) {
		for _, a := range some.answers {
			m.addAnswer(plan, a.event, a.key, answerPlan{outcome: some.outcome, byKey: a.key != nil, fold: foldOf(a)})
		}
	}
	m.steps = append(m.steps, plan)
	m.byName[plan.name] = plan
	if s.Pivot {
		m.pivot = plan
	}
	return plan
}

func (m *processMachine) addAnswer(plan *stepPlan, event reflect.Type, key *keyed, a answerPlan) {
	wire, ok := m.wire(event)
	if !ok {
		return
	}
	plan.answers[wire] = a
	m.answers[wire] = true
	if key != nil {
		m.keys[wire] = append(m.keys[wire], *key)
		m.byKey[wire] = plan
	}
}

// answerList is one of a step's fields Succeeded, Refused and Failed.
type someAnswers[S any] struct {
	field   string
	outcome outcome
	answers []Answer[S]
}

func answersOf[S any](s *Step[S]) []someAnswers[S] {
	return []someAnswers[S]{{"Succeeded", succeeded, s.Succeeded}, {"Refused", refused, s.Refused}, {"Failed", failed, s.Failed}}
}

func foldOf[S any](a Answer[S]) func(any, any, *eventstore.RecordedEvent) (any, error) {
	return func(s, payload any, e *eventstore.RecordedEvent) (any, error) { return a.fold(s.(S), payload, e) }
}

func condOf[S any](f func(S) bool) func(any) bool {
	if f == nil {
		return nil
	}
	return func(s any) bool { return f(s.(S)) }
}

func commandOf[S any](c Command[S]) commandPlan {
	if c.make == nil {
		return commandPlan{}
	}
	return commandPlan{name: c.payload.Name(), make: func(s any) (string, any) { return c.make(s.(S)) }}
}

// newBaseMachine returns the common part of a machine. Call collectTypes after adding its answers and keys.
func newCore[S any](name string, version int, kind string, catalog *eventstore.Catalog, start Start[S]) core {
	c := core{
		name: name, version: version, kind: kind, catalog: catalog,
		starts: map[string]startPlan{}, keys: map[string][]keyed{}, answers: map[string]bool{},
	}
	for _, on := range start.on {
		if wire, ok := c.wire(on.event); ok {
			c.starts[wire] = startPlan{key: on.key, begin: func(payload any, e *eventstore.RecordedEvent) (any, error) {
				return on.begin(payload, e)
			}}
		}
	}
	return c
}

// typeName returns the stored name of an event type, and whether the catalog has the type.
func (c *core) wire(event reflect.Type) (string, bool) {
	if c.catalog == nil || event == nil {
		return "", false
	}
	return c.catalog.TypeName(event)
}

// collectTypes computes the event types that the machine reads.
func (c *core) settle() {
	types := map[string]bool{}
	maps.Copy(types, c.answers)
	for wire := range c.starts {
		types[wire] = true
	}
	for wire := range c.keys {
		types[wire] = true
	}
	c.types = slices.Sorted(maps.Keys(types))
}
