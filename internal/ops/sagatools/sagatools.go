// Package sagatools reads and describes sagas for App and the tools. The code lies in package admin, because it shares
// that package's queries and options. Each function is described there.
package sagatools

import (
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/saga/admin"
)

var internals = inner.Of(new(admin.Operator))

// The functions of package admin that applications do not see.
var (
	ListInstalled = internals.ListInstalled
	Names         = internals.Names
	Summarize     = internals.Summarize
	StateText     = internals.StateText
	StepText      = internals.StepText
	WhereText     = internals.WhereText
)
