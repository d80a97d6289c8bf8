package saga

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

func (p Process[S]) define() *definition {
	c := &validator{saga: p.Name, version: p.Version, catalog: p.Events}
	checkProcess(c, &p)
	m := p.compile()
	m.state = stateChain[S](c, p.StateUpcasters)
	parts := flow.Parts{Machine: m, State: m.state, Calls: m.bindCalls(c), StartTypes: slices.Collect(maps.Keys(m.starts))}
	return c.definition(parts, m.diagram)
}

// compile converts the process to a machine without type parameters. It skips invalid parts, which checkProcess
// reports.
func (p *Process[S]) compile() *processMachine {
	m := &processMachine{
		baseMachine: newBaseMachine[S](p.Name, p.Version, "process", p.Events, p.Start),
		byName:      map[string]*stepPlan{},
		each:        map[string]*stepPlan{},
		byKey:       map[string]*stepPlan{},
		cancelOn:    map[string]answerPlan{}, cancelRefused: compileCommand(p.CancelRefused),
		completed: compileCommand(p.Completed), compensated: compileCommand(p.Compensated),
		undoRetry: p.UndoRetry, undoDeadline: cmp.Or(p.UndoDeadline, defaultUndoDeadline),
	}
	for n := range p.Steps {
		s := &p.Steps[n]
		entry := &entryPlan{name: s.Name}
		if s.Together == nil {
			entry.steps = []*stepPlan{addStep(m, s, "")}
		} else {
			entry.group, entry.cond = true, untypedCondition(s.If)
			for k := range s.Together {
				entry.steps = append(entry.steps, addStep(m, &s.Together[k], s.Name))
			}
		}
		m.entries = append(m.entries, entry)
	}
	for _, a := range p.CancelOn {
		if eventType, ok := m.typeName(a.event); ok && a.key != nil {
			m.cancelOn[eventType] = answerPlan{fold: untypedFold(a)}
			m.keys[eventType] = append(m.keys[eventType], *a.key)
		}
	}
	m.collectTypes()
	return m
}

func addStep[S any](m *processMachine, s *Step[S], group string) *stepPlan {
	command, _ := s.command()
	plan := &stepPlan{
		name: s.Name, kind: command.kind, group: group, cond: untypedCondition(s.If), send: compileCommand(command), undo: compileCommand(s.Undo),
		answers: map[string]answerPlan{}, succeedsOnReply: len(s.Succeeded) == 0, earlier: s.Earlier,
		deadline: s.Deadline, retry: s.Retry, nothingToUndo: s.NothingToUndo, pivot: s.Pivot, afterPivot: m.pivot != nil,
	}
	if s.Optional {
		plan.optional = true
		m.optional = strings.TrimSpace(m.optional + " " + s.Name)
	}
	if fold := s.OnRefusal; fold != nil {
		plan.onRefusal = func(state any, _, code string) any { return fold(state.(S), code) }
	}
	if fold := s.OnItemRefusal; fold != nil {
		plan.onRefusal = func(state any, item, code string) any { return fold(state.(S), item, code) }
	}
	if fold := s.OnDeadline; fold != nil {
		plan.onDeadline = func(state any) any { return fold(state.(S)) }
	}
	if each := s.Each; each != nil {
		plan.kind, plan.items = flow.KindEach, func(state any) []string { return each(state.(S)) }
		m.each[plan.name] = plan
	} else {
		m.byName[plan.name] = plan
	}
	for _, list := range answerLists(s) {
		for _, a := range list.answers {
			m.addAnswer(plan, a.event, a.key, answerPlan{outcome: list.outcome, fold: untypedFold(a)})
		}
	}
	m.steps = append(m.steps, plan)
	m.stepNames = append(m.stepNames, plan.name)
	if s.Pivot {
		m.pivot = plan
	}
	return plan
}

func (m *processMachine) addAnswer(plan *stepPlan, event reflect.Type, key *untypedKey, a answerPlan) {
	eventType, ok := m.typeName(event)
	if !ok {
		return
	}
	plan.answers[eventType] = a
	m.answers[eventType] = true
	if key != nil {
		m.keys[eventType] = append(m.keys[eventType], *key)
		m.byKey[eventType] = plan
	}
}

// answerList is one of a step's fields Succeeded, Refused and Failed.
type answerList[S any] struct {
	field   string
	outcome outcome
	answers []Answer[S]
}

func answerLists[S any](s *Step[S]) []answerList[S] {
	return []answerList[S]{{"Succeeded", succeeded, s.Succeeded}, {"Refused", refused, s.Refused}, {"Failed", failed, s.Failed}}
}

func untypedFold[S any](a Answer[S]) func(any, any, *eventstore.RecordedEvent) (any, error) {
	return func(s, payload any, e *eventstore.RecordedEvent) (any, error) { return a.fold(s.(S), payload, e) }
}

func untypedCondition[S any](f func(S) bool) func(any) bool {
	if f == nil {
		return nil
	}
	return func(s any) bool { return f(s.(S)) }
}

func compileCommand[S any](c Command[S]) commandPlan {
	if c.call != nil {
		return commandPlan{name: callName, call: &callPlan{callSpec: c.call}}
	}
	if c.until != nil {
		return commandPlan{until: func(s any) time.Time { return c.until(s.(S)) }}
	}
	if c.build == nil {
		return commandPlan{}
	}
	return commandPlan{name: c.payload.Name(), build: func(s any, item string) (string, any) { return c.build(s.(S), item) }}
}
