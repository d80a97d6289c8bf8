package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/flow"
)

// namedItems bounds the items of one step that a text names.
const namedItems = 3

// isItem reports whether a step is an item of another. A flow numbers repeated commands in the same form, but has no
// items.
func (r *inspection) isItem(name string) bool {
	_, item := flow.SplitItem(name)
	return item != "" && r.row.kind == "process"
}

// mergeItems replaces the problems that several items of a step share by one problem of that step. It keeps the text
// and the commands of the first item, except that its retry covers all items.
func (r *inspection) mergeItems(all []Problem) (merged []Problem) {
	for len(all) > 0 {
		p := all[0]
		step, _ := flow.SplitItem(p.Step)
		var names []string
		all = slices.DeleteFunc(all[1:], func(q Problem) bool {
			other, item := flow.SplitItem(q.Step)
			shared := r.isItem(p.Step) && item != "" && other == step && q.Reason == p.Reason && q.Remedy == p.Remedy && q.Letter == p.Letter
			if shared {
				names = append(names, q.Step)
			}
			return shared
		})
		if len(names) > 0 {
			if n := slices.Index(p.Commands, r.cliCommand("retry", p.Step)); n >= 0 {
				p.Commands[n] = r.cliCommand("retry", step)
			}
			p.Items = slices.Insert(names, 0, p.Step)
			p.Text = fmt.Sprintf("%s (%s); the first: %s", formatCount(len(p.Items), "item"), listSome(p.Items), p.Text)
			p.Step = step
		}
		merged = append(merged, p)
	}
	return merged
}

// concerns reports whether p is a problem of the step or the item with the given name.
func (p Problem) concerns(name string) bool { return p.Step == name || slices.Contains(p.Items, name) }

// listSome joins the first names, and counts the others.
func listSome(names []string) string {
	var shown []string
	for _, name := range names[:min(len(names), namedItems)] {
		shown = append(shown, sanitize(name, 100))
	}
	text := strings.Join(shown, ", ")
	if len(names) > namedItems {
		text += fmt.Sprintf(" and %d more", len(names)-namedItems)
	}
	return text
}

// listSteps joins the names of steps. A step with items appears once, with the number of its items that are among steps.
func listSteps(steps []StepInfo) string {
	items := map[string]int{}
	var names []string
	for _, s := range steps {
		step := cmp.Or(s.Of, s.Name)
		if s.Item != "" {
			items[step]++
		}
		if s.Kind != string(flow.KindEach) && !slices.Contains(names, step) {
			names = append(names, step)
		}
	}
	for n, name := range names {
		names[n] = sanitize(name, 100)
		if items[name] > 0 {
			names[n] += " (" + formatCount(items[name], "item") + ")"
		}
	}
	return strings.Join(names, ", ")
}
