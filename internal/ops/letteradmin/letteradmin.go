// Package letteradmin opens, counts and prunes the dead letters of a store, for App and the tools. The code lies in
// package deadletter, because it shares private state with Letters. Each function is described there.
package letteradmin

import (
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

var internals = inner.Of(new(deadletter.Letters))

// The functions of package deadletter that applications do not see.
var (
	New     = internals.New
	Run     = internals.Run
	Health  = internals.Health
	Status  = internals.Status
	History = internals.History
)
