package saga

import (
	"regexp"

	"github.com/daybook-go/daybook/internal/flow"
)

// Definition is a saga that a [Manager] can run. [Define], [After], [NewReactor] and [CallOn] return one. It is
// immutable and safe for concurrent use, so it can be a package variable.
//
// The functions in a definition must be pure, because they run again when a transaction is retried. They must not read
// clocks or external state; a [Flow] gets the time from [Effects.Now]. Package sagatest detects most impure functions.
// Only the functions that [Call] and [CallOn] call may have effects.
//
// An instance keeps the version that it started with. If no running process has that version, the instance's inputs are
// buffered. It later skips the buffered events that its version does not read. See [Schema.Install] for how to deploy a
// new version.
type Definition interface {
	// Name and Version identify the definition.
	Name() string
	Version() int
	// Validate returns all mistakes in the definition as joined [*DefinitionError] values, or nil if there are none.
	// NewManager runs the same checks.
	Validate() error
	// Diagram returns a Mermaid flowchart of the definition. The output is deterministic. For an invalid definition it
	// shows the valid parts.
	Diagram() string
	// Parts returns the definition in the form that a manager runs, and the same error as Validate.
	//
	// Deprecated: It only connects Daybook's packages. Use Validate or Diagram.
	Parts() (flow.Parts, error)
}

// Spec is the argument of [Define]: a [Process] or a [Flow]. No other type implements it.
type Spec interface {
	define() *definition
}

// Define compiles a [Process] or a [Flow]. It returns no error, so that it can initialize a package variable.
// Definition.Validate, [NewManager] and package sagatest report the mistakes.
func Define(s Spec) Definition {
	if s == nil {
		return &definition{err: &DefinitionError{Reason: "Define was given nil", Remedy: "pass a Process or a Flow"}}
	}
	return s.define()
}

// definition is a compiled specification, without type parameters.
type definition struct {
	name    string
	version int
	parts   flow.Parts
	err     error
	diagram func() string
}

func (d *definition) Name() string    { return d.name }
func (d *definition) Version() int    { return d.version }
func (d *definition) Validate() error { return d.err }

func (d *definition) Diagram() string {
	if d.diagram == nil {
		return ""
	}
	return d.diagram()
}

func (d *definition) Parts() (flow.Parts, error) {
	if d.err != nil {
		return flow.Parts{}, d.err
	}
	return d.parts, nil
}

var stepNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,47}$`)
