package overview

import (
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

// ShownItems bounds the items of a saga's step that a display names, if they are alike.
const ShownItems = 3

// FewPerStep shortens a list that has entries for the items of a saga's steps. describe returns the name of an entry's
// step or timer, and a class. Of the entries with the same step and class, only the first [ShownItems] stay. Entries
// that belong to no item all stay.
func FewPerStep[T any](all []T, describe func(T) (name, class string)) (shown []T, omitted int) {
	seen := map[[2]string]int{}
	for _, entry := range all {
		name, class := describe(entry)
		step, item := flow.SplitItem(name)
		group := [2]string{step, class}
		if item != "" {
			seen[group]++
		}
		if item == "" || seen[group] <= ShownItems {
			shown = append(shown, entry)
		}
	}
	return shown, len(all) - len(shown)
}

// CommandClass describes a command for [FewPerStep]. Commands are alike if they have the same direction and result.
func CommandClass(c admin.CommandInfo) (step, class string) {
	return c.Step, c.Direction + " " + string(c.Where)
}
