package saga

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// Mismatch returns an error if an unfinished instance has a step that the definition lacks. Continuing would lose the
// step's answer and its undo, or repeat the step under a new name.
func (m *processMachine) Mismatch(i *flow.Instance) error {
	if i.State.Over() {
		return nil
	}
	for _, s := range i.Steps {
		known := m.byName[s.Name] != nil || s.Name == string(flow.Completed) || s.Name == string(flow.Compensated) ||
			slices.ContainsFunc(m.entries, func(e *entryPlan) bool { return e.name == s.Name })
		if !known && s.State != flow.Skipped {
			return mismatchError(i, "step", s.Name)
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
