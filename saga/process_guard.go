package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/flow"
)

// Guarded implements [flow.Guardable].
func (m *processMachine) Guarded(guard flow.ReadGuard) flow.Machine {
	copies := stepCopies{}
	for _, step := range m.steps {
		copies[step] = step.guarded(guard)
	}
	g := *m
	g.steps = copies.ofList(m.steps)
	g.byName = copies.ofIndex(m.byName)
	g.each = copies.ofIndex(m.each)
	g.byKey = copies.ofIndex(m.byKey)
	g.pivot = copies[m.pivot]
	g.completed = m.completed.guarded(guard, "Completed")
	g.compensated = m.compensated.guarded(guard, "Compensated")
	g.cancelRefused = m.cancelRefused.guarded(guard, "CancelRefused")
	g.entries = nil
	for _, original := range m.entries {
		entry := *original
		entry.cond = guardReader(guard, fmt.Sprintf("If of step %q", entry.name), entry.cond)
		entry.steps = copies.ofList(entry.steps)
		g.entries = append(g.entries, &entry)
	}
	return &g
}

// stepCopies maps each step of a machine to its copy.
type stepCopies map[*stepPlan]*stepPlan

func (c stepCopies) ofList(steps []*stepPlan) (copies []*stepPlan) {
	for _, step := range steps {
		copies = append(copies, c[step])
	}
	return copies
}

func (c stepCopies) ofIndex(steps map[string]*stepPlan) map[string]*stepPlan {
	copies := map[string]*stepPlan{}
	for name, step := range steps {
		copies[name] = c[step]
	}
	return copies
}

func (s *stepPlan) guarded(guard flow.ReadGuard) *stepPlan {
	ofStep := fmt.Sprintf(" of step %q", s.name)
	g := *s
	g.cond = guardReader(guard, "If"+ofStep, s.cond)
	g.items = guardReader(guard, "Each"+ofStep, s.items)
	g.send = s.send.guarded(guard, "Do"+ofStep)
	g.undo = s.undo.guarded(guard, "Undo"+ofStep)
	return &g
}

// guarded leaves a call as it is, because its function receives a decoded copy of the state.
func (c commandPlan) guarded(guard flow.ReadGuard, name string) commandPlan {
	c.until = guardReader(guard, name, c.until)
	if build := c.build; build != nil {
		c.build = func(state any, item string) (string, any) {
			defer guard(name, state)()
			return build(state, item)
		}
	}
	return c
}

func guardReader[R any](guard flow.ReadGuard, name string, read func(any) R) func(any) R {
	if read == nil {
		return nil
	}
	return func(state any) R {
		defer guard(name, state)()
		return read(state)
	}
}
