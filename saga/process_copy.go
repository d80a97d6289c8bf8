package saga

import (
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/flow"
)

// Copy implements [flow.Copier]. It copies the state by encoding it, because a fold may change the state's maps.
func (m *processMachine) Copy(i *flow.Instance) (*flow.Instance, error) {
	data, err := stored.EncodeState(m.state, i.Data, nil)
	if err != nil {
		return nil, err
	}
	copied := *i
	copied.Steps, copied.Extra = slices.Clone(i.Steps), maps.Clone(i.Extra)
	copied.Data, _, err = stored.DecodeState(m.state, stored.ContentType(m.state), data)
	return &copied, err
}
