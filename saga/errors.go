package saga

import (
	"fmt"

	"github.com/daybook-go/daybook/saga/admin"
)

// DefinitionError describes one mistake in a definition. Fixing it requires a code change.
type DefinitionError struct {
	Saga    string
	Version int
	Step    string // a path such as "seller/label" inside a child; empty if the error does not concern a single step
	Reason  string
	Remedy  string
}

// Error returns the saga, version, step, reason and remedy.
func (e *DefinitionError) Error() string {
	at := ""
	if e.Step != "" {
		at = fmt.Sprintf("step %q: ", e.Step)
	}
	return fmt.Sprintf("saga: define %q version %d: %s%s: %s", e.Saga, e.Version, at, e.Reason, e.Remedy)
}

// ActionError reports that an operator's action does not apply to the current state of an instance. The instance is
// unchanged. [admin.Explain] shows its state.
type ActionError struct {
	Action string // "retry", "answer", "cancel" or "mark"
	Saga   string
	Key    string
	Run    int
	Step   string // empty if the action does not concern a single step
	Reason string
	Remedy string
}

// Error returns the action, instance, step, reason and remedy.
func (e *ActionError) Error() string {
	at := ""
	if e.Step != "" {
		at = fmt.Sprintf(" step %q of", e.Step)
	}
	return fmt.Sprintf("saga: %s%s %s %q run %d: %s: %s", e.Action, at, e.Saga, e.Key, e.Run, e.Reason, e.Remedy)
}

// Is reports whether target is [admin.ErrOperatorRefused].
func (e *ActionError) Is(target error) bool { return target == admin.ErrOperatorRefused }
