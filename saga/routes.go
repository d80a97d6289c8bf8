package saga

import (
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// routeCollector is implemented by every kind of machine.
type routeCollector interface {
	flow.Router
	// collectRoutes completes a compiled machine.
	collectRoutes()
	routing() flow.Routing
	startQuestions() []flow.Question
	outline([]flow.OutlineStep) flow.Outline
	outlineSteps() []flow.OutlineStep
}

func (m *baseMachine) routing() flow.Routing {
	r := flow.Routing{KeySources: map[string]flow.KeySource{}, KeepsFirst: map[string]bool{}, ByKey: len(m.keys) > 0}
	for eventType, start := range m.starts {
		r.KeySources[eventType] = start.source
		r.KeepsFirst[eventType] = start.second == keepFirst
	}
	r.Earlier = map[string]flow.Earlier{}
	for eventType, keys := range m.keys {
		r.Earlier[eventType] = keys[0].earlier.treatment()
		if slices.ContainsFunc(keys, func(k untypedKey) bool { return k.earlier != keys[0].earlier }) {
			r.Earlier[eventType] = flow.EarlierHeld
		}
	}
	return r
}

// earlierQuestions returns a question for each keyed event that can precede a start, and does not say whether it then counts.
func earlierQuestions(r flow.Routing) (questions []flow.Question) {
	for _, eventType := range slices.Sorted(maps.Keys(r.Earlier)) {
		if r.Earlier[eventType] == flow.EarlierHeld && !r.OnlyEventIDs() {
			questions = append(questions, flow.Question{
				Case:    fmt.Sprintf("a %q that preceded the start event was dropped, and would now make the instance stuck", eventType),
				Remedy:  flow.EarlierRemedy,
				OfStart: true,
			})
		}
	}
	return questions
}

func (m *processMachine) routing() flow.Routing {
	r := m.baseMachine.routing()
	r.DatedDeadlines = slices.ContainsFunc(m.all, func(s *stepPlan) bool { return s.deadlineAt != nil })
	for eventType, step := range m.byKey {
		if step.earlier != 0 {
			r.Earlier[eventType] = step.earlier.treatment()
		}
	}
	return r
}

// Routes implements [flow.Router].
func (m *baseMachine) Routes() []flow.Route { return m.routes }

func (m *processMachine) collectRoutes() {
	m.takesTimes = slices.ContainsFunc(m.all, func(s *stepPlan) bool { return s.deadlineAt != nil || s.does == flow.KindUntil })
	meanings := map[outcome]flow.Meaning{succeeded: flow.Succeeds, refused: flow.Refuses, failed: flow.Fails}
	for _, step := range m.all {
		for _, eventType := range slices.Sorted(maps.Keys(step.answers)) {
			meaning := meanings[step.answers[eventType].outcome]
			m.routes = append(m.routes, flow.Route{Step: step.name, Meaning: meaning, ByKey: m.byKey[eventType] == step, Type: eventType})
		}
	}
	for _, eventType := range slices.Sorted(maps.Keys(m.cancelOn)) {
		m.routes = append(m.routes, flow.Route{Meaning: flow.Cancels, ByKey: true, Type: eventType})
	}
	m.storedRoutes = flow.EncodeRoutes(m.routes)
}

func (m *flowMachine) collectRoutes() {
	m.takesTimes = len(m.timers) > 0
	for _, eventType := range m.types {
		_, starts := m.starts[eventType]
		if byKey := len(m.byKey[eventType]) > 0; byKey || !starts {
			m.routes = append(m.routes, flow.Route{Meaning: flow.Triggers, ByKey: byKey, Type: eventType})
		}
	}
	m.storedRoutes = flow.EncodeRoutes(m.routes)
}

func (m *afterMachine) collectRoutes() {
	for _, eventType := range slices.Sorted(maps.Keys(m.keys)) {
		m.routes = append(m.routes, flow.Route{Meaning: flow.Prevents, ByKey: true, Type: eventType})
	}
}

// CheckPending implements [flow.Router]. The timers of a process belong to its steps, which Mismatch checks.
func (m *processMachine) CheckPending(i *flow.Instance, _ []string) error {
	t := &transition{recorder: &recorder{i: i}, m: m, seq: m.root}
	for _, name := range earlySteps(i) {
		declared := m.declared(name)
		if declared == nil || i.State != flow.Running {
			continue
		}
		step := *declared
		step.name = name
		if _, err := t.earlyAnswer(&step, i.Extra[earlyExtra+name]); err != nil {
			return err
		}
	}
	return nil
}

// CheckPending implements [flow.Router].
func (m *flowMachine) CheckPending(i *flow.Instance, timers []string) error {
	for _, name := range timers {
		if !flowEnded(i) && retryTimerStep(i, name) == nil && len(m.timers[name]) == 0 {
			return mismatchError(i, "timer", name)
		}
	}
	return nil
}

// CheckPending implements [flow.Router]. A delayed command has fixed timers, and no early answers.
func (*afterMachine) CheckPending(*flow.Instance, []string) error { return nil }
