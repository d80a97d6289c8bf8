package flow

// Guess is a rule that has decided a result because the program has not declared its intent. Managers and package
// sagatest report its uses.
type Guess struct {
	Cause, Remedy string
	// Usual is set if the rule is nearly always right. A process then logs it once for each step.
	Usual bool
	// Counted is set instead of the other fields if the uses are counted, and listed as a suspicion.
	Counted DropCause
}

// GuessAt is the use of a [Guess] for a step.
type GuessAt struct {
	Guess
	Step string
}

const effectRemedy = "return the error with bus.Refuse if the handler has had no effect, and otherwise with bus.Permanent, which can make it a fault"

// The guesses.
var (
	GuessOnlyWrite = Guess{
		Cause:  "a step is not undone, because its handler has passed on the refusal of its only write; a call of another service before that stays in effect",
		Remedy: effectRemedy,
		Usual:  true,
	}
	GuessNothingToUndo = Guess{
		Cause:  "the handler of a refused step may have had an effect, but the saga has no undo for it",
		Remedy: effectRemedy,
	}
)
