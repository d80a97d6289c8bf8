package sagatest

import (
	"slices"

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
