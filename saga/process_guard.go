package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Guarded implements [flow.Guardable].
func (m *processMachine) Guarded(guard flow.ReadGuard) flow.Machine {
	g := *m
	g.root = m.root.guarded(guard)
	g.completed = m.completed.guarded(guard, "Completed")
	g.compensated = m.compensated.guarded(guard, "Compensated")
	g.cancelRefused = m.cancelRefused.guarded(guard, "CancelRefused")
	return &g
}

func (q *sequence) guarded(guard flow.ReadGuard) *sequence {
	return q.copied(func(s stepPlan) *stepPlan { return s.guarded(guard) }, func(e entryPlan) *entryPlan {
		e.cond = guardReader(guard, fmt.Sprintf("If of step %q", e.name), e.cond)
		return &e
	})
}

func (s *stepPlan) guarded(guard flow.ReadGuard) *stepPlan {
	ofStep := fmt.Sprintf(" of step %q", s.name)
	g := *s
	g.cond = guardReader(guard, "If"+ofStep, s.cond)
	g.items = guardReader(guard, "Each"+ofStep, s.items)
	g.deadlineAt = guardReader(guard, "DeadlineAt"+ofStep, s.deadlineAt)
	g.send = s.send.guarded(guard, "Do"+ofStep)
	g.undo = s.undo.guarded(guard, "Undo"+ofStep)
	if s.child != nil {
		g.child = s.child.guarded(guard)
	}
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
