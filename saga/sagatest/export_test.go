package sagatest

import (
	"testing"

	"github.com/daybook-go/daybook/saga"
)

func init() { maxTimers = 500 }

// RunWithholding runs s once, and delivers the step's command only after the instance has ended.
func RunWithholding(t *testing.T, def saga.Definition, s Crashes, step string) State {
	return newCrashRun(t, def, s, disturbance{lateStep: step, withhold: true}).run().state
}
