package saga

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
)

// reportZeroTime reports a time that the program has not set, and may have meant as "never". That includes the zero time
// plus a short period, such as one of grace.
func (r *recorder) reportZeroTime(cause flow.DropCause, step string, at time.Time) {
	if at.UTC().Year() <= 1 {
		r.countGuess(cause, step)
	}
}

// countGuess reports that the reaction has decided for a step without a declaration. It does so once for all its items.
func (r *recorder) countGuess(cause flow.DropCause, step string) {
	if use := cause.At(stepBase(step)); !slices.Contains(r.fx.Guesses, use) {
		r.fx.Guesses = append(r.fx.Guesses, use)
	}
}
