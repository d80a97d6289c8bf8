package saga

import (
	"maps"

	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Copy implements [flow.Copier].
func (m *processMachine) Copy(i *flow.Instance) (*flow.Instance, error) {
	state, err := m.copyState(i.Data)
	if err != nil {
		return nil, err
	}
	copied := *i
	copied.Steps = append(make([]flow.Step, 0, len(i.Steps)+len(m.root.entries)), i.Steps...) // the copy starts further steps
	copied.Extra = maps.Clone(i.Extra)
	copied.Data = state
	return &copied, nil
}

// copyState copies a state by encoding it, because a fold may change the state's maps.
func (m *baseMachine) copyState(state any) (any, error) {
	data, err := stored.EncodeState(m.state, state, nil)
	if err != nil {
		return nil, err
	}
	copied, _, err := stored.DecodeState(m.state, stored.ContentType(m.state), data)
	return copied, err
}
