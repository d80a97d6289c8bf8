package saga

import "github.com/daybook-go/daybook/internal/flow"

// router is a machine that can describe how events find its instances.
type router interface{ routing() flow.Routing }

func (m *baseMachine) routing() flow.Routing {
	r := flow.Routing{KeySources: map[string]flow.KeySource{}, ByKey: len(m.keys) > 0}
	for eventType, start := range m.starts {
		r.KeySources[eventType] = start.source
	}
	return r
}

func (m *processMachine) routing() flow.Routing {
	r := m.baseMachine.routing()
	for eventType, step := range m.byKey {
		if step.kind == flow.KindWait && step.answers[eventType].outcome == succeeded {
			r.Awaited = append(r.Awaited, eventType)
		}
	}
	return r
}
