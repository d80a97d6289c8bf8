package saga

import (
	"regexp"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Definition is a saga that an App can run. [Define], [After], [NewReactor] and [CallOn] return one. It is
// immutable and safe for concurrent use, so it can be a package variable.
//
// The functions in a definition must be pure, because they run again when a transaction is retried. They must not read
// clocks or external state; a [Flow] gets the time from [Effects.Now]. Package sagatest detects most impure functions.
// Only the functions that [Call] and [CallOn] call may have effects.
//
// An instance keeps the version that it started with. If no running process has that version, the instance's inputs are
// buffered. It later skips the buffered events that its version does not read.
//
// Only processes that have the newest version of a saga handle its events, and a version becomes the newest when
// App.Migrate has installed it. Other processes stand by, and events wait if no process has that version. After a
// rollback, admin.Operator.Withdraw lets the older version continue. Migrate before appending events that only the new
// version reads: the saga never sees those that are appended earlier.
type Definition interface {
	// Name and Version identify the definition.
	Name() string
	Version() int
	// Validate returns all mistakes in the definition as joined [*DefinitionError] values, or nil if there are none.
	// App.Migrate runs the same checks.
	Validate() error
	// Diagram returns a Mermaid flowchart of the definition. The output is deterministic. For an invalid definition it
	// shows the valid parts.
	Diagram() string

	compiled
}

type compiled = flow.Definition

// Spec is the argument of [Define]: a [Process] or a [Flow]. No other type implements it.
type Spec interface {
	define() *definition
}

// Define compiles a [Process] or a [Flow]. It returns no error, so that it can initialize a package variable.
// Definition.Validate, App.Migrate and package sagatest report the mistakes.
func Define(s Spec) Definition {
	if s == nil {
		return &definition{Err: &DefinitionError{Reason: "Define was given nil", Remedy: "pass a Process or a Flow"}}
	}
	return s.define()
}

// definition is a compiled specification, without type parameters.
type definition struct {
	name    string
	version int
	flow.Compiled
	diagram func() string
}

func (d *definition) Name() string    { return d.name }
func (d *definition) Version() int    { return d.version }
func (d *definition) Validate() error { return d.Err }

func (d *definition) Diagram() string {
	if d.diagram == nil {
		return ""
	}
	return d.diagram()
}

var stepNamePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,47}$`)
