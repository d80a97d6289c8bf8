package console

import (
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/saga/admin"
)

// drawnStep is a column of the drawing. Undo has no State until a compensation has started.
type drawnStep struct {
	Name     string
	Do, Undo stepBox
	Parallel bool // it started together with the previous step
}

type stepBox struct {
	State, Command string
	Failures       int
}

func (b stepBox) Tone() string { return sagaTone(b.State) }

// stepLabel returns the display name of a step. The final command is stored under the state that it leads to, and is
// shown as "finish".
func stepLabel(name string) string {
	if flow.State(name).Over() {
		return "finish"
	}
	return name
}

// Drawing lays out the steps from stored data, so it needs no definition.
func (v sagaView) Drawing() (steps []drawnStep) {
	started := map[string]admin.StepInfo{}
	for _, s := range slices.Concat(v.Done, v.Now, v.Compensated, v.Other) {
		started[s.Name] = s
	}
	var previous admin.StepInfo
	for _, name := range v.Order {
		s := started[name]
		d := drawnStep{Name: stepLabel(name), Do: stepBox{State: s.State, Failures: s.Attempts}, Undo: stepBox{Failures: s.Undos}}
		d.Parallel = previous.Intent > 0 && !s.BeganAt.IsZero() && s.BeganAt.Equal(previous.BeganAt) && !s.BeganAt.Equal(previous.EndedAt)
		previous = s
		for _, c := range v.Commands {
			if c.Step == name && c.Direction == string(flow.Undo) {
				d.Undo.Command = c.Type
			} else if c.Step == name {
				d.Do.Command = c.Type
			}
		}
		current := &d.Do
		switch d.Undo.State = undoStates[flow.StepState(s.State)]; {
		case s.State == "" && flow.State(name).Over():
			d.Do.State = "done"
		case s.State == "":
			d.Do.State = "not started"
		case s.State == string(flow.Refused):
			d.Do.State = overview.EntryKind(admin.Entry{Kind: s.State, Text: s.Text})
		case d.Undo.State == "undone":
			d.Do.State = "compensated"
		case d.Undo.State != "":
			d.Do.State, current = "compensating", &d.Undo
		}
		if slices.ContainsFunc(v.Problems, func(p admin.Problem) bool { return p.Step == name && p.Reason != admin.ReasonRetrying }) {
			current.State = "stuck"
		}
		steps = append(steps, d)
	}
	return steps
}

var undoStates = map[flow.StepState]string{flow.Undoing: "waiting", flow.UndoLater: "retrying", flow.UndoFailed: "failed", flow.Undone: "undone"}
