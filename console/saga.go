package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

type sagaView struct {
	admin.Explanation
	Remedies []button
	Pending  bool // an action waits for a worker
	History  []activity
	Stored   browse.SagaData
	AllItems bool   // list every item of a step, with its commands, timers and history entries
	Child    string // the timeline has only the entries of this child

	steps  map[string]*admin.StepInfo // they point into the lists, whose errors may be hidden later
	inside map[string][]admin.Problem // in a process with children, by each name that stands for several steps
}

func explainSaga(ctx context.Context, r *request, run int) (sagaView, error) {
	e, err := admin.Explain(ctx, r.pool, r.param("saga"), r.param("key"), admin.InSchema(r.schema), admin.OfRun(run))
	if missing, ok := errors.AsType[*admin.NoInstanceError](err); ok {
		hint := "It has not started, or it ended and was deleted."
		if len(missing.Letters) > 0 {
			hint = "The event that starts it may have failed: see Dead letters."
		}
		err = notFound("Saga %q has no instance %q. %s", missing.Saga, missing.Key, hint)
	}
	return newSagaView(e), err
}

func sagaPage(ctx context.Context, r *request) (page, error) {
	run, err := r.intParam("run")
	if err != nil {
		return page{}, err
	}
	v, err := explainSaga(ctx, r, run)
	if err != nil {
		return page{}, err
	}
	for _, a := range slices.Backward(v.Actions) {
		entry := activity{At: a.At, Actor: a.Actor, Action: a.Action + " " + sagatools.StepText(a.Step, a.NoEffect), Reason: a.Reason, State: a.State, Result: a.Result}
		if a.State == "open" {
			plan, err := admin.ReadPlan(ctx, r.pool, a.Plan, admin.InSchema(r.schema))
			if err != nil {
				return page{}, err
			}
			v.Pending, entry.State = true, "waiting"
			if plan.Waits != "" {
				entry.Result = waitsForWorker
			}
		}
		v.History = append(v.History, entry)
	}
	if v.Stored, err = r.reader().SagaData(ctx, v.Saga, v.Key, v.Run); err != nil {
		return page{}, err
	}
	if v.Child = r.param("child"); v.Child != "" {
		if err := r.reader().NarrowTimeline(ctx, &v.Explanation, v.Child); errors.Is(err, browse.ErrNotFound) {
			return page{}, notFound("%s has no child %q that has started. Its page lists its children.", v.name(), v.Child)
		} else if err != nil {
			return page{}, err
		}
	}
	v.AllItems = r.param("items") == "all"
	p := page{Template: "saga", Title: v.name(), Badge: v.Status}
	v.Remedies, p.Actions = v.buttons()
	r.hideSagaErrors(&v)
	p.Data = v
	return p, nil
}

func (v sagaView) name() string { return v.Saga + " " + v.Key }

// Headline summarizes the state of the instance.
func (v sagaView) Headline() string {
	at := ""
	if len(v.Problems) > 0 && v.Problems[0].Step != "" {
		at = " at step " + stepLabel(v.Problems[0].Step)
	}
	if v.Kind == flow.HeldKind && v.EndedAt.IsZero() {
		return "An event is held"
	} else if v.Kind == flow.HeldKind {
		return "An operator has run or dropped this held event"
	}
	switch v.Status {
	case "stuck":
		return "Stuck" + at
	case "retrying":
		return "Retrying automatically" + at
	case "paused":
		return "Paused by an operator"
	case "completed":
		return "Completed"
	case "compensated":
		if v.Kind == "flow" && len(v.Compensated) == 0 {
			return "Not completed"
		}
		if !slices.ContainsFunc(slices.Concat(v.Compensated, v.Other), wasUndone) {
			return "Not completed: there was nothing to undo"
		}
		return "Not completed: its steps were undone"
	case "compensating":
		return "Undoing its steps"
	}
	return "Running normally"
}

// isSingle reports whether a step does its own work, and does not stand for its items or the steps inside it.
func isSingle(s admin.StepInfo) bool { return !isChild(s) && s.Kind != string(flow.KindEach) }

func wasUndone(s admin.StepInfo) bool {
	return isSingle(s) && s.State == string(flow.Undone) && !s.NothingToUndo
}

func countSteps(steps []admin.StepInfo) int {
	return len(slices.DeleteFunc(slices.Clone(steps), func(s admin.StepInfo) bool { return !isSingle(s) }))
}

// Tone returns the color of the explanation.
func (v sagaView) Tone() string { return sagaTone(v.Status) }

var sagaProblems = map[string]string{
	admin.ReasonDeadLetter:         "It needs an operator.",
	admin.ReasonReplyOverdue:       "A command was sent, but its answer is overdue.",
	admin.ReasonTimerOverdue:       "A timer is overdue.",
	admin.ReasonCompensationFailed: "A step could not be undone.",
	admin.ReasonHandlerMissing:     "The code for this version of the saga is not deployed.",
	admin.ReasonOutboxBlocked:      "A background worker is not processing its messages.",
	admin.ReasonRetrying:           "An attempt failed, and another is scheduled.",
	admin.ReasonPaused:             "It does nothing until it is resumed.",
}

// Meaning translates the reason code of a problem.
func (sagaView) Meaning(reason string) string { return sagaProblems[reason] }

func sagaTone(word string) string {
	switch word {
	case "done", "completed", "answered":
		return "ok"
	case "stuck", "failed", "refused", "expired":
		return "bad"
	case "retrying", "retry", "paused", "undone", "compensating", "compensated", leftOut:
		return "warn"
	case "not started", "skipped", "ignored", overview.NothingToUndo:
		return "muted"
	}
	return "info"
}

// PreviousRun returns the number of the previous run, or 0 for the first run.
func (v sagaView) PreviousRun() int { return v.Run - 1 }

// drawnStep is a column of the drawing. Undo has no State until a compensation has started.
type drawnStep struct {
	Name     string
	Do, Undo stepBox
	Parallel bool      // it started together with the previous step
	Items    string    // the number of its items in each state
	Children bool      // its items are children
	Until    time.Time // the deadline of a wait, or the end of a pause
}

type stepBox struct {
	State, Command string
	Tried          admin.AttemptCount
}

func (b stepBox) Tone() string { return sagaTone(b.State) }

// stepLabel returns the display name of a step. The final command is stored under the state that it leads to, and is
// shown as "finish".
func stepLabel(name string) string {
	if flow.State(name).Over() {
		return "finish"
	}
	if name == flow.CancelRefusedStep {
		return "refuse cancellation"
	}
	return name
}

// Drawing lays out the steps from stored data, so it needs no definition.
func (v sagaView) Drawing() (steps []drawnStep) {
	var previous admin.StepInfo
	for _, name := range v.Order {
		s, items := v.step(name), v.itemsOf(name)
		s.State = cmp.Or(stateOfItems(items), s.State)
		d := drawnStep{
			Name: stepLabel(name), Do: stepBox{State: s.State, Tried: s.Tried}, Undo: stepBox{Tried: s.UndoTried},
			Items: v.countItems(items), Children: slices.ContainsFunc(items, isChild), Until: s.Until,
		}
		if len(items) > 0 {
			d.Do.Tried, d.Undo.Tried = overview.FailuresOfItems(items)
		}
		d.Parallel = previous.Intent > 0 && !s.BeganAt.IsZero() && s.BeganAt.Equal(previous.BeganAt) && !s.BeganAt.Equal(previous.EndedAt)
		d.Parallel = d.Parallel || s.Parent != "" && s.Parent == previous.Parent
		previous = s
		for _, c := range v.Commands {
			if of := v.declaredStep(c.Step); of == name && c.Direction == string(flow.Undo) {
				d.Undo.Command = c.Type
			} else if of == name {
				d.Do.Command = c.Type
			}
		}
		current := &d.Do
		switch d.Undo.State = undoStates[flow.StepState(s.State)]; {
		case s.State == "" && flow.IsFinalStep(name):
			d.Do.State = "done"
			if n := slices.IndexFunc(v.Final, func(s admin.StepInfo) bool { return s.Name == name }); n >= 0 {
				d.Do.Tried = v.Final[n].Tried
			}
		case s.State == "":
			d.Do.State = "not started"
		case s.State == string(flow.Refused):
			d.Do.State = overview.EntryKind(admin.Entry{Kind: s.State, Text: s.Text})
		case s.State == string(flow.Undone) && (s.NothingToUndo || len(items) > 0 && !d.Children && !slices.ContainsFunc(items, wasUndone)):
			d.Do.State, d.Undo.State = overview.NothingToUndo, ""
		case d.Undo.State == "undone":
			d.Do.State = "compensated"
		case d.Undo.State != "":
			d.Do.State, current = "compensating", &d.Undo
		}
		if s.LeftOut != "" {
			d.Do.State = leftOut
		}
		blocks := func(p admin.Problem) bool { return v.declaredStep(p.Step) == name && p.Reason != admin.ReasonRetrying }
		if slices.ContainsFunc(v.Problems, blocks) || v.isStuck(name) {
			current.State = "stuck"
		}
		steps = append(steps, d)
	}
	return steps
}

// Retried reports whether a step has needed more than one attempt.
func (v sagaView) Retried() bool {
	steps := slices.Concat(v.Done, v.Now, v.Compensated, v.Other, v.Final)
	return slices.ContainsFunc(steps, func(s admin.StepInfo) bool { return max(s.Tried.Total, s.UndoTried.Total) > 1 })
}

var undoStates = map[flow.StepState]string{flow.Undoing: "waiting", flow.UndoLater: "retrying", flow.UndoFailed: "failed", flow.Undone: "undone"}
