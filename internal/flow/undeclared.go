package flow

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/base/finding"
)

// The causes under which guesses are counted like drops. The name of a step stands for the type.
const (
	CommandRepeated DropCause = "repeated"
)

// The codes of the findings that guesses cause.
const (
	CodeCommandRepeated = "saga-command-repeated"
)

// countedGuess is the text of a suspicion. cause says what a saga has done, and has a verb for the steps.
type countedGuess struct{ code, cause, remedy string }

var countedGuesses = map[DropCause]countedGuess{
	CommandRepeated: {
		CodeCommandRepeated,
		"has sent an equal command for each of several replies to commands of one name (%s), because it awaits them all and none is Late",
		"give each command its own name, and then send the next command for each name if every reply needs it, or for only one; " +
			"to send it once for them all, you can also record in the state that it was sent",
	},
}

// IsGuess reports whether c counts the uses of a guess, and no dropped events.
func (c DropCause) IsGuess() bool {
	_, ok := countedGuesses[c]
	return ok
}

// At returns the use of the guess that is counted as c.
func (c DropCause) At(step string) GuessAt { return GuessAt{Guess{Counted: c}, step} }

// maxNamedSteps limits the steps that a finding names, because a flow can make up any number of names.
const maxNamedSteps = 10

func (g countedGuess) finding(saga string, count int64, steps []string) finding.Finding {
	where := strings.Join(steps[:min(len(steps), maxNamedSteps)], ", ")
	if len(steps) > maxNamedSteps {
		where += " and others"
	}
	if count > 1 {
		where += fmt.Sprintf("; %d times", count)
	}
	f := finding.Finding{Code: g.code, Subject: saga, Suspicion: true, Cause: fmt.Sprintf("saga %q "+g.cause, saga, where)}
	f.Remedy = g.remedy + fmt.Sprintf("; if this is intended, add %q to Config.Accept", f.ID())
	return f
}
