package sagatest

import (
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// ThenLeftOut checks that exactly these optional steps and items have been left out so far, in any order. An item is
// named as in "reserve:sku-1", and a child as in "seller:acme".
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

// inLeftOutChild reports whether a stored step is inside a child that was left out.
func inLeftOutChild(p flow.Progress, step string) bool {
	nesting := flow.NestingOf(p.Extra)
	for around := nesting.Parent(step); around != ""; around = nesting.Parent(around) {
		if _, ok := flow.LeftOut(p.Extra, around); ok {
			return true
		}
	}
	return false
}

// hasStoppedChild reports whether a parent has stopped a child that was still running.
func hasStoppedChild(p flow.Progress) bool {
	return slices.ContainsFunc(p.Steps, func(s flow.Step) bool {
		_, gaveUp := flow.GaveUp(p.Extra, s.Name)
		return s.Kind == flow.KindChild && s.State == flow.Undone && s.Place == 0 && !gaveUp
	})
}
