package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
)

// ThenLeftOut checks that exactly these optional steps and items have been left out so far, in any order. An item is
// named as in "reserve:sku-1".
func (s *Scenario) ThenLeftOut(steps ...string) *Scenario {
	s.t.Helper()
	s.requireInstance("ThenLeftOut")
	var got []string
	for _, step := range s.instance.Steps {
		if _, ok := flow.LeftOut(s.instance.Extra, step.Name); ok {
			got = append(got, step.Name)
		}
	}
	slices.Sort(got)
	if want := slices.Sorted(slices.Values(steps)); !slices.Equal(got, want) {
		s.fatalf("ThenLeftOut: got %q, want %q", got, want)
	}
	return s
}

// timedOutSteps returns the optional steps and items that were left out at their deadline.
func timedOutSteps(p flow.Progress) (steps []string) {
	for _, step := range p.Steps {
		if why, _ := flow.LeftOut(p.Extra, step.Name); why.TimedOut {
			steps = append(steps, step.Name)
		}
	}
	return steps
}
