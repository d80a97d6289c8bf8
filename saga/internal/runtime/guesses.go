package runtime

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// guess is a use of a [flow.Guess], to be logged after the commit.
type guess struct {
	flow.GuessAt
	key string
}

// logGuesses logs the guesses of a committed transaction.
func (sg *Saga) logGuesses(guesses []guess) {
	for _, g := range slices.Compact(guesses) { // one run can take many earlier answers
		if g.Usual {
			step, _ := flow.SplitItem(g.Step)
			if sg.newest.Kind() != "process" { // a flow can make up any number of names
				step = ""
			}
			if _, logged := sg.usualGuesses.LoadOrStore(flow.GuessAt{Guess: g.Guess, Step: step}, true); logged {
				continue
			}
		}
		sg.log.Warn("saga: "+g.Cause, "key", g.key, "step", g.Step, "remedy", g.Remedy)
	}
}
