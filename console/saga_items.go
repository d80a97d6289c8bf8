package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

// leftOut is the state in which an optional step or item is shown once the process has gone on without it.
const leftOut = flow.LeftOutEntry

// declaredStep returns the step of the definition that a step or an item belongs to.
func (v sagaView) declaredStep(name string) string {
	if v.Kind != "process" {
		return name
	}
	step, _ := flow.SplitItem(name)
	return step
}

// itemsOf returns the items of a step. Those that were refused or have failed come first.
func (v sagaView) itemsOf(step string) []admin.StepInfo {
	return slices.DeleteFunc(slices.Concat(v.Other, v.Now, v.Done, v.Compensated), func(s admin.StepInfo) bool { return s.Of != step })
}

// stuckItems returns the items of a step that have a problem.
func (v sagaView) stuckItems(step string) (names []string) {
	for _, p := range v.Problems {
		switch {
		case p.Step == step:
			names = append(names, p.Items...)
		case v.declaredStep(p.Step) == step:
			names = append(names, p.Step)
		}
	}
	return names
}

// troubledItems returns the items that have a problem of their own, and such steps of children.
func (v sagaView) troubledItems() (names []string) {
	for _, p := range v.Problems {
		inChild := !slices.Contains(v.Order, p.Step) && (v.step(p.Step).Parent != "" || len(v.inside[p.Step]) > 0)
		if v.declaredStep(p.Step) != p.Step || inChild {
			names = append(names, p.Step)
		}
	}
	return names
}

// targetLabel names the step or the items that a button acts on.
func (v sagaView) targetLabel(step string) string {
	if items := v.stuckItems(step); len(items) > 1 {
		if first := v.step(items[0]); first.Parent != "" && first.Item == "" {
			return fmt.Sprintf("%s in %d children", step, len(items))
		}
		return fmt.Sprintf("%d items of %s", len(items), safetext.Shorten(step, 60))
	}
	return safetext.Shorten(stepLabel(step), 60)
}

// stateOfItems returns the state in which a step with items is drawn, or "" if it has none.
func stateOfItems(items []admin.StepInfo) string {
	for _, state := range []flow.StepState{flow.UndoFailed, flow.UndoLater, flow.Undoing, flow.RetryLater, flow.Waiting, flow.Undone, flow.Refused, flow.Done} {
		if slices.ContainsFunc(items, func(s admin.StepInfo) bool { return s.State == string(state) && s.LeftOut == "" }) {
			return string(state)
		}
	}
	if len(items) > 0 {
		return leftOut
	}
	return ""
}

// countItems returns a text such as "1 refused, 19 undone".
func (v sagaView) countItems(items []admin.StepInfo) string {
	var states []string
	counts := map[string]int{}
	for _, s := range items {
		state := v.countedState(s)
		if counts[state] == 0 {
			states = append(states, state)
		}
		counts[state]++
	}
	for n, state := range states {
		if states[n] = fmt.Sprintf("%d %s", counts[state], state); state == overview.NothingToUndo {
			states[n] = fmt.Sprintf("%d with %s", counts[state], state)
		}
	}
	return strings.Join(states, ", ")
}

// countedState is [itemState], except for an item or child that seems to be in progress but needs an operator.
func (v sagaView) countedState(s admin.StepInfo) string {
	if (isChild(s) || s.State == string(flow.Waiting) || s.State == string(flow.Undoing)) && v.isStuck(s.Name) {
		return "stuck"
	}
	return itemState(s)
}

// itemState tells an item that has failed or expired from one that was refused.
func itemState(s admin.StepInfo) string {
	switch {
	case s.LeftOut == "" && s.NothingToUndo:
		return overview.NothingToUndo
	case s.LeftOut == "":
	case s.State == string(flow.Refused) || s.State == string(flow.Undone):
		return leftOut
	default:
		return leftOut + " (" + s.State + ")"
	}
	return overview.EntryKind(admin.Entry{Kind: s.State, Text: s.Text})
}

// shortList is a list from which most entries of items may be missing.
type shortList[T any] struct {
	Shown   []T
	Omitted int
}

func shortenItems[T any](v sagaView, all []T, describe func(T) (name, class string)) shortList[T] {
	if v.AllItems {
		return shortList[T]{Shown: all}
	}
	shown, omitted := overview.FewPerStep(all, describe)
	return shortList[T]{shown, omitted}
}

// itemTable lists the items of one step.
type itemTable struct {
	Step, Counts string
	Rows         []itemRow
	Omitted      int
}

type itemRow struct {
	Key, State, Tone string
	Text             string // why it was refused or left out, or why its undo has failed
	Attempts         string
	Actions          []button
}

// ItemTables returns a table for each step that has items. Children are in the [sagaView.Tree] instead.
func (v sagaView) ItemTables() (tables []itemTable) {
	for _, step := range v.Order {
		items := v.itemsOf(step)
		if len(items) == 0 || isChild(items[0]) {
			continue
		}
		list := shortenItems(v, items, func(s admin.StepInfo) (string, string) { return s.Name, s.State })
		table := itemTable{Step: step, Counts: v.countItems(items), Omitted: list.Omitted}
		for _, s := range list.Shown {
			row := v.itemRow(s)
			if v.countedState(s) == "stuck" {
				row.State, row.Tone = "stuck", sagaTone("stuck")
			}
			table.Rows = append(table.Rows, row)
		}
		tables = append(tables, table)
	}
	return tables
}

func (v sagaView) itemRow(s admin.StepInfo) itemRow {
	row := itemRow{Key: s.Item, State: itemState(s), Text: s.LeftOut, Attempts: overview.AttemptsText(s.Tried, s.UndoTried)}
	row.Tone = sagaTone(cmp.Or(undoStates[flow.StepState(s.State)], row.State))
	if row.State == overview.NothingToUndo {
		row.Tone = sagaTone(row.State)
	}
	if s.State == string(flow.Refused) || s.State == string(flow.UndoFailed) { // hideSagaErrors covers these states
		row.Text = overview.EntryText(admin.Entry{Kind: s.State, Text: s.Text})
	}
	for _, a := range []struct{ verb, label string }{{"retry", "Retry"}, {"answer", "Record result"}, {"mark", "Mark as undone"}} {
		if v.allows(a.verb, s.Name) {
			row.Actions = append(row.Actions, v.button(a.verb, s.Name, a.label, ""))
		}
	}
	return row
}

// Refusals returns the steps that were refused or left out, and the first few such items. It returns none beside the cause
// of a compensation, for which a reader would take them.
func (v sagaView) Refusals() []admin.StepInfo {
	if v.Cause.Text != "" {
		return nil
	}
	refused := slices.DeleteFunc(slices.Clone(v.Other), func(s admin.StepInfo) bool { return s.State != string(flow.Refused) && s.LeftOut == "" })
	shown, _ := overview.FewPerStep(refused, func(s admin.StepInfo) (string, string) { return s.Name, "" })
	return shown
}

// ShortTimeline, ShortTimers and ShortCommands leave out most entries of items, unless all items were asked for.
func (v sagaView) ShortTimeline() shortList[admin.Entry] {
	v.AllItems = v.AllItems || v.Child != ""
	return shortenItems(v, v.Timeline, func(e admin.Entry) (string, string) {
		return e.Step, e.Kind + " " + e.Actor + " " + e.Reason
	})
}

func (v sagaView) ShortTimers() shortList[admin.TimerInfo] {
	return shortenItems(v, v.Timers, func(t admin.TimerInfo) (string, string) { return t.Name, "" })
}

func (v sagaView) ShortCommands() shortList[admin.CommandInfo] {
	return shortenItems(v, v.Commands, overview.CommandClass)
}

// AllItemsURL returns the address of this page with every item.
func (v sagaView) AllItemsURL() string {
	return link("saga", "saga", v.Saga, "key", v.Key, "run", v.Run, "items", "all")
}
