package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/internal/ops/overview"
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
		entry := activity{At: a.At, Actor: a.Actor, Action: a.Action + " " + a.StepText(), Reason: a.Reason, State: a.State, Result: a.Result}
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
	r.hideSagaErrors(ctx, &v)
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
	admin.ReasonDeadLetter:         "It failed and needs an operator.",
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

// allows reports whether an action applies now. Only retry, answer and mark have a step.
func (v sagaView) allows(verb, step string) bool {
	switch {
	case slices.ContainsFunc(v.Actions, func(a admin.ActionInfo) bool { return a.State == "open" }), !v.EndedAt.IsZero():
		return false
	case verb == "retry":
		return slices.Contains(v.Retryable, step) || v.Reason != admin.ReasonPaused && (v.advises(verb, step) || v.advisesInside(verb, step))
	case verb == "answer", verb == "mark":
		return v.Reason != admin.ReasonPaused && (v.advises(verb, step) || v.advisesInside(verb, step) || verb == "answer" && v.awaitsResult(step))
	case verb == "cancel":
		return v.Cancelable
	}
	return (verb == "resume") == (v.Reason == admin.ReasonPaused)
}

func (v sagaView) button(verb, step, label, style string) button {
	return button{Label: label, Style: style, URL: link("saga-"+verb, "saga", v.Saga, "key", v.Key, "run", v.Run, "step", step)}
}

// buttons returns the actions that address the instance's problems, and the others that apply.
func (v sagaView) buttons() (remedies, others []button) {
	offer := func(to *[]button, verb, step, label, style string) {
		if v.allows(verb, step) {
			*to = append(*to, v.button(verb, step, label, style))
		}
	}
	for _, step := range v.Retryable {
		label := "Retry"
		if len(v.Retryable) > 1 || len(v.stuckItems(step)) > 0 {
			label += " " + v.targetLabel(step)
		}
		offer(&remedies, "retry", step, label, "primary")
	}
	for _, l := range v.Letters { // no problem names a dead letter that only shares the trace
		if slices.ContainsFunc(v.Problems, func(p admin.Problem) bool { return p.Letter == l.ID }) {
			remedies = append(remedies, button{Label: "Redrive " + l.Type, Style: "primary", URL: link("deadletter-redrive", "id", l.ID)})
		}
	}
	for _, step := range slices.Concat(v.Order, v.troubledItems()) {
		if v.hasChildren(step) && !v.advises("answer", step) { // the tree has its actions
			continue
		}
		to := &others
		if v.advises("answer", step) {
			to = &remedies
		}
		label := "Record result of " + v.targetLabel(step)
		if v.step(step).Kind == string(flow.KindUntil) {
			label = "End " + step + " now"
		}
		offer(to, "answer", step, label, "")
		offer(&remedies, "mark", step, "Mark "+v.targetLabel(step)+" as undone", "")
	}
	offer(&remedies, "resume", "", "Resume", "primary")
	offer(&others, "pause", "", "Pause", "")
	offer(&others, "cancel", "", "Cancel saga", "danger")
	return remedies, others
}

func (r *request) sagaOperator(reason string) admin.Operator {
	return admin.Operator{DB: r.pool, Schema: r.schema, Actor: r.user.Name, Reason: reason}
}

func sagaAction(verb string) actionFunc {
	return func(ctx context.Context, r *request) (action, error) {
		v, err := explainSaga(ctx, r, 0)
		if err != nil {
			return action{}, err
		}
		step := r.param("step")
		if verb == "retry" && step == "" && len(v.Retryable) == 1 {
			step = v.Retryable[0]
		}
		if run := r.param("run"); !v.allows(verb, step) || run != "" && run != fmt.Sprint(v.Run) {
			return action{}, conflict("You cannot %s %s now. Its page shows its current state and the actions that apply.", verb, v.name())
		}
		a := action{
			Back: link("saga", "saga", v.Saga, "key", v.Key), State: fmt.Sprint(v.Run, len(v.Actions), step),
			Facts: []fact{{"Affects", "1 instance: " + v.name()}, {"State", v.Headline()}},
		}
		if items := v.stuckItems(step); len(items) > 0 {
			a.Facts = append(a.Facts, fact{"Items", fmt.Sprint(len(items))})
		} else if inside := v.inside[step]; len(inside) > 0 {
			a.Facts = append(a.Facts, fact{"Steps with a problem", fmt.Sprint(len(inside))})
		}
		var apply func(admin.Operator, context.Context, admin.Selection) (admin.Plan, error)
		switch verb {
		case "retry":
			a.Button, a.Text = "Retry", "A worker repeats the failed or overdue work now. If it succeeds, the saga continues. Finished steps are not repeated. "+
				"A failed command is sent as a new one: if it calls another system, check that it did not take effect there."
			if step != "" {
				a.Facts = append(a.Facts, fact{"Step", stepLabel(step)})
			}
			apply = func(o admin.Operator, ctx context.Context, s admin.Selection) (admin.Plan, error) {
				return o.Retry(ctx, s, step)
			}
		case "answer":
			s := v.step(step)
			if inside := v.inside[step]; len(inside) == 1 && s.Kind != string(flow.KindEach) {
				s = v.step(inside[0].Step) // the form asks for what that step needs
			}
			s.Name = step
			// A refused answer changes nothing, so its form can be corrected and submitted again.
			applied := slices.DeleteFunc(slices.Clone(v.Actions), func(a admin.ActionInfo) bool { return a.State == "refused" })
			a.State, a.Facts = fmt.Sprint(v.Run, len(applied), step, s.LacksResult), append(a.Facts, fact{"Step", stepLabel(step)})
			return v.describeAnswer(r, a, s), nil
		case "mark":
			a.Button, a.Text = "Mark as undone", "Confirm that you have undone this step manually. The saga continues with its next compensation. This cannot be reversed."
			a.Title, a.Facts = "Mark step "+step+" as undone?", append(a.Facts, fact{"Step", step})
			apply = func(o admin.Operator, ctx context.Context, s admin.Selection) (admin.Plan, error) {
				return o.MarkUndone(ctx, s, step)
			}
		case "cancel":
			a.Button, a.Text = "Cancel saga", "The saga stops and runs its compensations to undo the steps that have started. This cannot be reversed."
			if v.Kind == "flow" {
				a.Text = "The flow runs its reaction to a cancellation. If it has none, it ends and nothing is undone. This cannot be reversed."
			}
			a.Facts = append(a.Facts, fact{"Steps", fmt.Sprintf("%d finished, %d in progress", countSteps(v.Done), countSteps(v.Now))})
			a.Danger, a.State, apply = true, fmt.Sprint(a.State, " ", len(v.Done)), admin.Operator.Cancel
		case "pause":
			a.Button, a.Text = "Pause", "Its timers stop and incoming events are buffered until you resume it. Commands already sent still run."
			apply = admin.Operator.Pause
		case "resume":
			a.Button, a.Text = "Resume", "The saga processes its buffered events and continues. Timers keep their due times, so overdue ones fire at once."
			for _, t := range v.Timers {
				if t.DueAt.Before(v.At) {
					a.Facts, a.State = append(a.Facts, fact{"Fires at once", t.Name + " " + t.Does}), a.State+" "+t.Name
				}
			}
			apply = func(o admin.Operator, ctx context.Context, s admin.Selection) (admin.Plan, error) {
				return o.Resume(ctx, s, false)
			}
		}
		a.Title = cmp.Or(a.Title, a.Button+" "+v.name()+"?")
		a.Run = func(ctx context.Context, reason string) (string, error) {
			_, err := apply(r.sagaOperator(reason), ctx, admin.Of(v.Saga, v.Key))
			return a.Button + " requested.", err
		}
		return a, nil
	}
}
