package aggregatetest

import (
	"context"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/replaycheck"
)

// checkReplays runs when the test ends, so that the test sees no further calls of its functions.
func checkReplays(t testing.TB, histories ...replaycheck.History) {
	t.Helper()
	for _, fault := range replaycheck.Verify(context.Background(), histories...) {
		t.Errorf("aggregatetest: %s", fault.Explain())
	}
}

func (s *Scenario[S, E]) replayFold() replaycheck.Fold {
	start := func() replaycheck.Run {
		var state S
		return replaycheck.Evolving(s.typ.Catalog(), func() any { return &state }, func(payload any) {
			event, _ := payload.(E)
			state = s.typ.Fold(state, event)
		})
	}
	return replaycheck.Fold{Subject: replaycheck.Subject{Kind: "aggregate", Name: s.typ.Category()}, Catalog: s.typ.Catalog(), Start: start}
}

// journal records the events of a scenario, and the state that they have led to.
type journal struct {
	replaycheck.History
	diverged bool // the state has changed outside Evolve, as when a test sorts a slice of it
}

// begin is called before events are folded into *state. The caller adds them, and calls end unless the step fails.
func (j *journal) begin(state any) {
	j.diverged = j.diverged || !j.Live.Equal(replaycheck.Capture(state))
	j.Live = replaycheck.Image{}
}

func (j *journal) add(e eventstore.RecordedEvent) { j.Events = append(j.Events, e) }

func (j *journal) end(state any) {
	if !j.diverged {
		j.Live = replaycheck.Capture(state)
	}
}

// checking is an observer that has a unit of work checked.
type checking struct {
	eventstore.NopObserver
	checker *replaycheck.Checker
}

// ReplayChecker implements [replaycheck.Source].
func (c checking) ReplayChecker() *replaycheck.Checker { return c.checker }
