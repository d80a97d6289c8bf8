package saga

import "github.com/daybook-go/daybook/internal/saga/flow"

// Encode also records which steps lack the result of their call, for readers without the definition.
func (m *processMachine) Encode(i *flow.Instance) (data []byte, contentType string, steps []byte, err error) {
	for n := range i.Steps {
		s := &i.Steps[n]
		step := m.declared(s.Name) // nil for a group or the final command
		s.LacksResult = step != nil && lacksResult(step, s)
	}
	return m.baseMachine.Encode(i)
}
