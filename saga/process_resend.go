package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// RetryOf implements [flow.RetryPolicies].
func (m *processMachine) RetryOf(i *flow.Instance, o flow.Origin) flow.Retry {
	step, s := m.declared(o.Step), i.Step(o.Step)
	switch {
	case step == nil || s == nil: // the final command has no policy
		return flow.Retry{}
	case o.Direction == flow.Undo:
		return m.undoRetry.remaining(s.UndoAttempts)
	}
	return step.retry.remaining(s.Attempts)
}
