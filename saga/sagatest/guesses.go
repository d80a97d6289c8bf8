package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/flow"
)

// logGuesses logs what the saga has decided without a declaration, once for each step. It fails no test.
func (s *Scenario) logGuesses(prefix string, uses []flow.GuessAt) {
	s.t.Helper()
	for _, use := range uses {
		if slices.Contains(s.guessed, use) {
			continue
		}
		s.guessed = append(s.guessed, use)
		if use.Counted == "" {
			s.t.Logf("sagatest: %s: saga %q, key %q, step %q: %s: %s", prefix, s.def.Name(), s.instance.Key, use.Step, use.Cause, use.Remedy)
			continue
		}
		f := use.Counted.Finding(s.def.Name(), 1, use.Step)
		s.t.Logf("sagatest: %s: %s: %s", prefix, f.Cause, f.Remedy)
	}
}

// logIfDeclared logs the suspicion that an App would have if it took the unmarked error of a handler for a refusal. A
// scenario has no aggregates, so it cannot tell whether one declares the error. Only a copy of the instance reacts.
func (s *Scenario) logIfDeclared(method string, c *sentCommand) {
	s.t.Helper()
	if _, isCall := s.callOf(c.Command); isCall || c.result != "" || s.instance == nil {
		return
	}
	refusal := flow.Reply{Command: c.ID, State: flow.ReplyRefused, Effect: refusals.Possible, At: s.now}
	guesses := s.guessesAfter(s.roundTrip(method, s.instance), flow.Input{Now: s.now, Origin: c.origin(), Reply: &refusal})
	s.logGuesses(method+": if aggregate.Refuses declares this error, an App reports", slices.DeleteFunc(guesses, func(use flow.GuessAt) bool {
		return use.Counted != flow.RefusalFailed && use.Counted != flow.RefusalUndone
	}))
}

// guessesAfter returns the guesses of a reaction that the test has not asked for, and which therefore must not fail it.
func (s *Scenario) guessesAfter(i *flow.Instance, in flow.Input) []flow.GuessAt {
	changed := s.changedState
	defer func() {
		_ = recover()
		s.changedState = changed
	}()
	fx, _ := s.parts.Machine.React(s.t.Context(), s.preparer, i, in)
	return fx.Guesses
}
