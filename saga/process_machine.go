package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
)

type processMachine struct {
	baseMachine
	entries      []*entryPlan
	steps        []*stepPlan // in order, including the members of groups
	byName       map[string]*stepPlan
	byKey        map[string]*stepPlan // the step that each event type answers by key
	pivot        *stepPlan            // nil if there is none
	completed    commandPlan
	compensated  commandPlan
	undoRetry    Retry
	undoDeadline time.Duration
}

// entryPlan is a compiled element of Process.Steps: a single step or a group.
type entryPlan struct {
	name  string
	group bool
	cond  func(any) bool // a group's If, or nil
	steps []*stepPlan
}

// stepPlan is a compiled [Step]. The progress of a step in one instance is a [flow.Step].
type stepPlan struct {
	name              string
	group             string         // the name of its group, if any
	cond              func(any) bool // its If, or nil
	send, undo        commandPlan
	onRefusal         func(state any, code string) any // or nil
	answers           map[string]answerPlan            // by event type
	succeedsOnReply   bool                             // Succeeded is empty, so a successful reply completes the step
	deadline          time.Duration
	retry             Retry
	nothingToUndo     string
	pivot, afterPivot bool
}

// mayRetry reports whether the input allows another attempt of a step that has failed the given number of times.
func (t *transition) mayRetry(step *stepPlan, attempts int) bool {
	return !t.failedPermanently() && (step.retry.Forever || attempts < max(1, step.retry.Attempts))
}

type commandPlan struct {
	name  string // the name of the Go type, for display
	build func(any) (to string, payload any)
	call  *callPlan // set instead of build for a Call
}

func (c commandPlan) isSet() bool { return c.build != nil || c.call != nil }

// outcome is the result that an answer reports.
type outcome int

const (
	succeeded outcome = iota + 1
	refused
	failed
)

type answerPlan struct {
	outcome outcome
	fold    func(any, any, *eventstore.RecordedEvent) (any, error)
}

func (m *processMachine) Begin(ctx context.Context, prep flow.Preparer, ref flow.Ref, in flow.Input) (*flow.Instance, flow.Effects, error) {
	i, err := m.startInstance(ref, in)
	if err != nil {
		return nil, flow.Effects{}, err
	}
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m}
	t.note("started", "", in.Event.Type)
	if err := t.advance(); err != nil {
		return nil, flow.Effects{}, err
	}
	t.updateStuck()
	return i, t.fx, nil
}

func (m *processMachine) React(ctx context.Context, prep flow.Preparer, i *flow.Instance, in flow.Input) (flow.Effects, error) {
	err := m.Mismatch(i)
	if err != nil {
		return flow.Effects{}, err
	}
	t := &transition{recorder: newRecorder(ctx, prep, i, in), m: m}
	switch {
	case in.Action != nil:
		err = t.onAction()
	case in.Event != nil:
		err = t.onEvent()
	case in.Reply != nil:
		err = t.onReply()
	case in.Timer != "":
		err = t.onTimer()
	default:
		err = errors.New("saga: react: there is no input")
	}
	if err != nil {
		return flow.Effects{}, err
	}
	t.updateStuck()
	return t.fx, nil
}

// StepNames returns the step names that instances store as their plan. App checks them at startup.
func (m *processMachine) StepNames() []string { return m.stepNames }

// Mismatch returns an error if an unfinished instance has a step that the definition lacks. Continuing would lose the
// step's answer and its undo, or repeat the step under a new name.
func (m *processMachine) Mismatch(i *flow.Instance) error {
	if i.State.Over() {
		return nil
	}
	for _, s := range i.Steps {
		known := m.byName[s.Name] != nil || flow.IsFinalStep(s.Name) ||
			slices.ContainsFunc(m.entries, func(e *entryPlan) bool { return e.name == s.Name })
		if !known && s.State != flow.Skipped {
			return mismatchError(i, "step", s.Name)
		}
		// The undo would get a key that the provider has never seen, or the step would lose its result.
		if step := m.byName[s.Name]; step != nil && s.Intent > 0 && s.Call != (step.send.call != nil) {
			return mismatchError(i, "the same choice of Send or Call in step", s.Name)
		}
	}
	for key := range i.Extra {
		if step, early := strings.CutPrefix(key, earlyExtra); early && m.byName[step] == nil {
			return mismatchError(i, "step", step)
		}
	}
	return nil
}

func mismatchError(i *flow.Instance, kind, name string) error {
	return fmt.Errorf("saga: %s: version %d no longer has %s %q: restore it, and make the change under a higher Version", i.Ref, i.Version, kind, name)
}

func (m *processMachine) Awaits(i *flow.Instance) string {
	if i.State.Over() {
		return ""
	}
	var waits []string
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.byName[s.Name]
		final := step == nil && flow.IsFinalStep(s.Name)
		switch {
		case final && s.State == flow.Waiting:
			waits = append(waits, "its final command, "+s.Sent+", to be executed")
		case final && s.State == flow.RetryLater:
			waits = append(waits, "the next attempt at its final command, "+s.Sent)
		case final && s.State == flow.Refused:
			waits = append(waits, "an operator to decide about its final command, "+s.Sent)
		case step != nil:
			if text := describeWait(i, s); text != "" {
				waits = append(waits, text)
			}
		}
	}
	return strings.Join(waits, "; ")
}

// describeWait describes what a step is waiting for, or returns "" if it is not waiting.
func describeWait(i *flow.Instance, s *flow.Step) string {
	switch {
	case s.State == flow.Undoing:
		return s.Name + " to be undone (" + s.Sent + ")"
	case s.State == flow.UndoLater:
		return "the next attempt to undo " + s.Name
	case isStuck(i, s):
		return "an operator to decide about " + s.Name
	case s.State == flow.RetryLater:
		return "the next attempt of " + s.Name
	case s.State == flow.Waiting && i.State == flow.Running && s.Call && !s.Carried:
		return "the result of " + s.Name + " (" + s.Sent + ")"
	case s.State == flow.Waiting && i.State == flow.Running:
		return "an answer to " + s.Name + " (" + s.Sent + ")"
	}
	return ""
}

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
		byKey:       map[string]*stepPlan{},
		completed:   compileCommand(p.Completed), compensated: compileCommand(p.Compensated),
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
	m.collectTypes()
	return m
}

func addStep[S any](m *processMachine, s *Step[S], group string) *stepPlan {
	command, _ := s.command()
	plan := &stepPlan{
		name: s.Name, group: group, cond: untypedCondition(s.If), send: compileCommand(command), undo: compileCommand(s.Undo),
		answers: map[string]answerPlan{}, succeedsOnReply: len(s.Succeeded) == 0,
		deadline: s.Deadline, retry: s.Retry, nothingToUndo: s.NothingToUndo, pivot: s.Pivot, afterPivot: m.pivot != nil,
	}
	if fold := s.OnRefusal; fold != nil {
		plan.onRefusal = func(state any, code string) any { return fold(state.(S), code) }
	}
	for _, list := range answerLists(s) {
		for _, a := range list.answers {
			m.addAnswer(plan, a.event, a.key, answerPlan{outcome: list.outcome, fold: untypedFold(a)})
		}
	}
	m.steps = append(m.steps, plan)
	m.stepNames = append(m.stepNames, plan.name)
	m.byName[plan.name] = plan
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
	if c.build == nil {
		return commandPlan{}
	}
	return commandPlan{name: c.payload.Name(), build: func(s any) (string, any) { return c.build(s.(S)) }}
}
