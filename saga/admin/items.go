package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

// namedItems bounds the items of one step that a text names.
const namedItems = 3

// isItem reports whether a step is an item of another, or is inside one. A flow numbers repeated commands in the same
// form, but has no items.
func (r *inspection) isItem(name string) bool {
	_, item := flow.SplitItem(name)
	return item != "" && r.row.kind == "process"
}

// mergeItems replaces the problems that several items of a step share by one problem of that step. It keeps the text
// and the commands of the first item, except that its retry covers all items. The same holds for a step in several
// children.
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
			_, _, item := r.nesting.Split(p.Step)
			of := r.nesting.Parent(p.Step)
			if item != "" && !slices.ContainsFunc(names, func(name string) bool { return r.nesting.Parent(name) != of }) {
				step = of // it has the key of their child, if they are in one
			}
			if n := slices.Index(p.Commands, r.cliCommand("retry", p.Step)); n >= 0 {
				p.Commands[n] = r.cliCommand("retry", step)
			}
			p.Items = slices.Insert(names, 0, p.Step)
			p.Text = fmt.Sprintf("%s (%s); the first: %s", formatMembers(len(p.Items), item == ""), listSome(p.Items), p.Text)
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
	for _, name := range names {
		shown = append(shown, sanitize(name, 100))
	}
	return joinFirst(shown)
}

// joinFirst is listSome for texts that are safe for a terminal.
func joinFirst(texts []string) string {
	text := strings.Join(texts[:min(len(texts), namedItems)], ", ")
	if len(texts) > namedItems {
		text += fmt.Sprintf(" and %d more", len(texts)-namedItems)
	}
	return text
}

// listSteps joins the names of steps. A step with items appears once, with the number of its items that are among steps.
// A step of a saga.Child appears with the number of its children. A child is represented by its steps.
func listSteps(steps []StepInfo) string {
	items := map[string]int{}
	inChildren := map[string]bool{}
	var names []string
	for _, s := range steps {
		if s.Kind == string(flow.KindEach) || s.Kind == string(flow.KindChild) {
			continue
		}
		step := s.Name
		if declared, key := flow.SplitItem(s.Name); s.Item != "" || s.Parent != "" && key != "" {
			step = declared
			items[step]++
			inChildren[step] = s.Item == ""
		}
		if !slices.Contains(names, step) {
			names = append(names, step)
		}
	}
	for n, name := range names {
		names[n] = sanitize(name, 100)
		if items[name] > 0 {
			names[n] += " (" + formatMembers(items[name], inChildren[name]) + ")"
		}
	}
	return strings.Join(names, ", ")
}
