package checkout

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/saga"
)

// version3 differs from version 4 only in that it has no partial orders. It waits for a review at most reviewWithin.
func version3(p Provider, reviewWithin time.Duration) saga.Definition {
	process := Process(p, reviewWithin)
	process.Version = 3
	process.Steps = slices.DeleteFunc(process.Steps, func(s saga.Step[Order]) bool { return s.Optional })
	process.Steps[0].If = nil
	return saga.Define(process)
}
