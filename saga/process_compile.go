package saga

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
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
		stepTree:    stepTree{steps: map[string]*stepPlan{}, nesting: flow.Nesting{}},
		root:        newSequence(nil, nil),
		byKey:       map[string]*stepPlan{},
		cancelOn:    map[string]answerPlan{}, cancelRefused: compileCommand(p.CancelRefused),
		completed: compileCommand(p.Completed), compensated: compileCommand(p.Compensated),
		undoRetry: p.UndoRetry, undoDeadline: cmp.Or(p.UndoDeadline, defaultUndoDeadline),
	}
	if fold := p.OnCompensation; fold != nil {
		m.onCompensation = func(state any, cause Cause) any { return fold(state.(S), cause) }
	}
	m.root.startsAfterPivot = p.startsAfterPivot()
	compileSteps(m, m.root, p.Steps)
	if slices.ContainsFunc(m.all, func(s *stepPlan) bool { return s.child != nil }) {
		m.storedNesting = m.nesting.Encode(m.names)
	} else {
		m.nesting = nil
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

// pivotOf returns the index of a list's own pivot, or -1.
func pivotOf[S any](steps []Step[S]) int {
	return slices.IndexFunc(steps, func(s Step[S]) bool { return s.Pivot })
}

// startsAfterPivot reports whether the process begins with an optional child that has a pivot. It then cannot compensate,
// and has no earlier step to make its pivot. A Pivot or CancelOn of its own would say that it can.
func (p *Process[S]) startsAfterPivot() bool {
	if len(p.Steps) == 0 || pivotOf(p.Steps) >= 0 || len(p.CancelOn) > 0 {
		return false
	}
	return slices.ContainsFunc(slices.Concat(p.Steps[:1], p.Steps[0].Together), func(s Step[S]) bool {
		return s.Optional && (pivotOf(s.Steps) >= 0 || s.Do.child != nil && s.Do.child.hasPivot)
	})
}

// compileSteps adds a list of steps to q.
func compileSteps[S any](m *processMachine, q *sequence, steps []Step[S]) {
	var around flow.Enclosure
	if q.parent != nil {
		around = flow.Enclosure{Step: q.parent.name, PerItem: q.parent.kind == flow.KindEach}
	}
	for n := range steps {
		s := &steps[n]
		entry := &entryPlan{name: s.Name}
		if s.Together == nil {
			entry.steps = []*stepPlan{addStep(m, q, s, "", around)}
		} else {
			entry.group, entry.cond = true, untypedReader(s.If)
			q.groups[s.Name] = true
			m.addName(s.Name, around)
			for k := range s.Together {
				entry.steps = append(entry.steps, addStep(m, q, &s.Together[k], s.Name, flow.Enclosure{Step: s.Name}))
			}
		}
		q.entries = append(q.entries, entry)
	}
}

// addName records where a step or group is. It reports false if the name is taken, as in a list that contains itself.
func (m *processMachine) addName(name string, around flow.Enclosure) bool {
	if slices.Contains(m.names, name) {
		return false
	}
	m.names = append(m.names, name)
	if around.Step != "" {
		m.nesting[name] = around
	}
	return true
}

// isAfterPivot reports whether a step that is added now can no longer be compensated. An optional child can compensate
// wherever it is.
func (q *sequence) isAfterPivot() bool {
	return q.pivot != nil || q.startsAfterPivot || q.parent != nil && q.parent.afterPivot && !q.parent.optional
}

func addStep[S any](m *processMachine, q *sequence, s *Step[S], group string, around flow.Enclosure) *stepPlan {
	plan := &stepPlan{
		name: s.Name, kind: s.Do.kind, does: s.Do.kind, group: group, cond: untypedReader(s.If), send: compileCommand(s.Do), undo: compileCommand(s.Undo),
		answers: map[string]answerPlan{}, succeedsOnReply: len(s.Succeeded) == 0, earlier: s.Earlier,
		deadline: s.Deadline, deadlineAt: untypedReader(s.DeadlineAt), retry: s.Retry, nothingToUndo: s.NothingToUndo, pivot: s.Pivot, afterPivot: q.isAfterPivot(),
	}
	if s.Optional {
		plan.optional = true
		m.optional = strings.TrimSpace(m.optional + " " + s.Name)
	}
	if fold := s.OnRefusal; fold != nil {
		plan.onRefusal = func(state any, _, code string) any { return fold(state.(S), code) }
	}
	if fold := s.OnItemRefusal; fold != nil {
		plan.onRefusal = func(state any, item, code string) any {
			if s.Do.child != nil {
				item = flow.UnescapeKey(item)
			}
			return fold(state.(S), item, code)
		}
	}
	if fold := s.OnDeadline; fold != nil {
		plan.onDeadline = func(state any) any { return fold(state.(S)) }
	}
	if s.Steps != nil {
		plan.kind, plan.does = flow.KindChild, flow.KindChild
	}
	if s.Each != nil {
		plan.kind, plan.items = flow.KindEach, untypedReader(s.Each)
	}
	for _, list := range answerLists(s) {
		for _, a := range list.answers {
			m.addAnswer(plan, a.event, a.key, answerPlan{outcome: list.outcome, fold: untypedFold(a)})
		}
	}
	q.add(plan.name, plan)
	m.all = append(m.all, plan)
	m.steps[plan.name] = plan
	m.stepNames = append(m.stepNames, plan.name)
	around.Pivot = s.Pivot
	switch isNew := m.addName(plan.name, around); {
	case !isNew:
	case s.Do.child != nil:
		m.hasParts = true
		plan.child = newSequence(plan, s.Do.child.part)
		s.Do.child.compile(m, plan.child)
	case s.Steps != nil:
		plan.child = newSequence(plan, q.part)
		compileSteps(m, plan.child, s.Steps)
	}
	return plan
}

func (m *processMachine) addAnswer(plan *stepPlan, event reflect.Type, key *untypedKey, a answerPlan) {
	eventType, ok := m.typeName(event)
	if !ok {
		return
	}
	a.key = key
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

func untypedReader[S, R any](f func(S) R) func(any) R {
	if f == nil {
		return nil
	}
	return func(s any) R { return f(s.(S)) }
}

func compileCommand[S any](c Command[S]) commandPlan {
	if c.call != nil {
		plan := commandPlan{name: callName, call: &callPlan{callSpec: c.call, resultPlan: resultPlan{of: callName, goType: c.call.result}}}
		if c.call.fold != nil {
			plan.result = &plan.call.resultPlan
			plan.fold = func(state any, _ string, result any) any { return c.call.fold(state, result) }
		}
		return plan
	}
	if c.until != nil {
		return commandPlan{until: func(s any) time.Time { return c.until(s.(S)) }}
	}
	if c.build == nil {
		return commandPlan{}
	}
	plan := commandPlan{name: c.payload.Name(), build: func(s any, item string) (string, any) { return c.build(s.(S), item) }}
	if c.then != nil {
		plan.result, plan.fold = &resultPlan{of: "command", goType: c.then.result}, c.then.fold
	}
	return plan
}
