package aggregatetest

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
)

func reportFaults(t testing.TB, faults []replaycheck.Fault) {
	t.Helper()
	for _, fault := range faults {
		t.Errorf("aggregatetest: %s", fault.Explain())
	}
}

// journal records the events of a scenario, and the state that they have led to.
type journal struct {
	replaycheck.History
	replays  replaycheck.Series
	diverged bool // the state has changed outside Evolve, as when a test sorts a slice of it
}

// begin is called before events are folded into *state. The caller adds them, and calls end unless the step fails.
func (j *journal) begin(state any) {
	j.diverged = j.diverged || !j.Live.Equal(replaycheck.Capture(state))
	j.Live = replaycheck.Image{}
}

func (j *journal) add(e eventstore.RecordedEvent) { j.Events = append(j.Events, e) }

// end compares the state with replays. It does so at once, because a test may restore its variables before its cleanup.
func (j *journal) end(t testing.TB, state any) {
	t.Helper()
	if !j.diverged {
		j.Live = replaycheck.Capture(state)
	}
	reportFaults(t, j.replays.Verify(j.Events, func() []replaycheck.History { return []replaycheck.History{j.History} }))
}

// checking is an observer that has a unit of work checked.
type checking struct {
	eventstore.NopObserver
	checker *replaycheck.Checker
}

// ReplayChecker implements [replaycheck.Source].
func (c checking) ReplayChecker() *replaycheck.Checker { return c.checker }
