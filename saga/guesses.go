package saga

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// countGuess reports that the reaction has decided for a step without a declaration. It does so once for all its items.
func (r *recorder) countGuess(cause flow.DropCause, step string) {
	if use := cause.At(stepBase(step)); !slices.Contains(r.fx.Guesses, use) {
		r.fx.Guesses = append(r.fx.Guesses, use)
	}
}
