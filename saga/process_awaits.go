package saga

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/saga/flow"
)

func (m *processMachine) Awaits(i *flow.Instance) string {
	if i.State.Over() {
		return ""
	}
	const maxItems = 3 // the number of items, and of steps of a Child, to name
	var waits []string
	items := 0
	stopped := map[string]bool{"": i.State != flow.Running} // by the name of a child, which precedes its steps
	for n := range i.Steps {
		s := &i.Steps[n]
		if s.Kind == flow.KindChild {
			stopped[s.Name] = childState(s) != flow.Running
			continue
		}
		text := m.describeStep(i, s, stopped)
		if text == "" {
			continue
		}
		if _, item := flow.SplitItem(s.Name); item != "" && !isLateReport(*s) {
			if items++; items > maxItems {
				continue
			}
		}
		waits = append(waits, text)
	}
	if items > maxItems {
		waits = append(waits, fmt.Sprintf("%d more of the items", items-maxItems))
	}
	return strings.Join(waits, "; ")
}

// describeStep describes what a step or final command is waiting for, or returns "" if it is not waiting.
func (m *processMachine) describeStep(i *flow.Instance, s *flow.Step, stopped map[string]bool) string {
	step := m.declared(s.Name)
	final := step == nil && flow.IsFinalStep(s.Name)
	switch {
	case final && s.State == flow.Waiting:
		return "its final command, " + s.Sent + ", to be executed"
	case final && s.State == flow.RetryLater:
		return "the next attempt at its final command, " + s.Sent
	case final && s.State == flow.Refused:
		return "an operator to decide about its final command, " + s.Sent
	case step != nil && step.onlyWaits() && s.State == flow.Waiting:
		return describeOnlyWait(step, s)
	case s.State == flow.Waiting && !isStuck(i, s) && stopped[m.childAround(s.Name)]: // its undo is yet to be sent
	case step != nil || isStuck(i, s):
		return describeWait(i, s)
	}
	return ""
}

// describeWait describes what a step is waiting for, or returns "" if it is not waiting.
func describeWait(i *flow.Instance, s *flow.Step) string {
	switch {
	case s.State == flow.Undoing, s.ReplacesUndo():
		return s.Name + " to be undone (" + s.Sent + ")"
	case s.State == flow.UndoLater:
		return "the next attempt to undo " + s.Name
	case isStuck(i, s):
		return "an operator to decide about " + s.Name
	case s.State == flow.RetryLater:
		return "the next attempt of " + s.Name
	case s.State == flow.Waiting && i.State == flow.Running && s.Call && !s.Carried:
		return "the result of " + s.Name + " (" + s.Sent + ")"
	case s.State == flow.Waiting && i.State == flow.Running:
		return "an answer to " + s.Name + " (" + s.Sent + ")"
	}
	return ""
}
