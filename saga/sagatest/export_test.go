package sagatest

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga"
)

func init() { maxTimers = 500 }

// RunWithholding runs s once, and delivers the step's command only after the instance has ended.
func RunWithholding(t *testing.T, def saga.Definition, s Crashes, step string) State {
	return newCrashRun(t, def, s, disturbance{lateStep: step, withhold: true}).run().state
}

// CompareOvertaken runs s twice, and reports the failures of comparing each run with the other to run. In the second, the
// step's command is delivered only after the instance has ended. s.Start must wait for that end, so no deadline expires.
func CompareOvertaken(t *testing.T, run testing.TB, def saga.Definition, s Crashes, step string) {
	usual := newCrashRun(t, def, s, disturbance{}).run()
	overtaken := newCrashRun(t, def, s, disturbance{lateStep: step, withhold: true}).run()
	overtaken.checkAgainst(run, usual, disturbance{})
	usual.checkAgainst(run, overtaken, disturbance{})
}

// CompareOvertakenEffects compares the effects of two compensated runs. Only the second has an overtaken command.
func CompareOvertakenEffects(run testing.TB, usual, overtaken []string) {
	got := result{state: flow.Compensated, effects: overtaken, overtaken: true}
	got.checkAgainst(run, result{state: flow.Compensated, effects: usual}, disturbance{})
}

// RunFault runs s under the one fault of [CrashEverywhere] that has the given name, and reports its failures to run. The
// run without faults must pass.
func RunFault(t *testing.T, run testing.TB, def saga.Definition, s Crashes, name string) {
	want, all := planRuns(t, def, s)
	n := slices.IndexFunc(all, func(d disturbance) bool { return d.name == name })
	if n < 0 {
		t.Errorf("CrashEverywhere has no fault %q", name)
		return
	}
	newCrashRun(run, def, s, all[n]).run().checkAgainst(run, want, all[n])
}

// RunCrash is like [RunFault], but kills a process at its first visit to a crash point, which CrashEverywhere samples.
func RunCrash(t *testing.T, run testing.TB, def saga.Definition, s Crashes, point string) {
	want := newCrashRun(t, def, s, disturbance{}).run()
	d := disturbance{crashAt: map[string]int{point: 1}}
	newCrashRun(run, def, s, d).run().checkAgainst(run, want, d)
}
