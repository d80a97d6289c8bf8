// Package projector installs, checks and runs projections, for App and the tools. The code lies in package projection,
// because it shares private state with views. Each function is described there.
package projector

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/projection"
)

var internals = inner.Of(new(projection.Waiter))

// The functions of package projection that applications do not see.
var (
	NewRunner     = internals.NewRunner
	Install       = internals.Install
	InstallMirror = internals.InstallMirror
	Check         = internals.Check
	CheckTenants  = internals.CheckTenants
	ForStore      = internals.ForStore
	Inspect       = internals.Inspect
	HandlerTypes  = internals.HandlerTypes
	NewEventTable = internals.NewEventTable
	NewExtension  = internals.NewExtension
)

// Runner is the result of NewRunner.
type Runner interface {
	Run(context.Context) error
	Health(context.Context) eventstore.Health
}
