package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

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

// The names of a retry and a cancellation on the page of a held event.
const (
	runHeld  = "Run event"
	dropHeld = "Drop event"
)

// buttons returns the actions that address the instance's problems, and the others that apply.
func (v sagaView) buttons() (remedies, others []button) {
	offer := func(to *[]button, verb, step, label, style string) {
		if v.allows(verb, step) {
			*to = append(*to, v.button(verb, step, label, style))
		}
	}
	if v.Kind == flow.HeldKind {
		offer(&remedies, "retry", "", runHeld, "primary")
		offer(&remedies, "cancel", "", dropHeld, "danger")
		offer(&remedies, "resume", "", "Resume", "primary")
		return remedies, nil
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
				"A command whose outcome is unknown keeps its ID, unless it was undone."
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
			if v.Kind != flow.HeldKind {
				a.Facts = append(a.Facts, fact{"Steps", fmt.Sprintf("%d finished, %d in progress", countSteps(v.Done), countSteps(v.Now))})
			}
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
		switch {
		case v.Kind == flow.HeldKind && verb == "retry":
			a.Button, a.Text = runHeld, "The saga does the work that the event asks for. Check first that it does not repeat an earlier request."
		case v.Kind == flow.HeldKind && verb == "cancel":
			a.Button, a.Text = dropHeld, "The saga will never do the work that the event asks for. No instance is changed. This cannot be reversed."
		}
		a.Title = cmp.Or(a.Title, a.Button+" "+v.name()+"?")
		a.Run = func(ctx context.Context, reason string) (string, error) {
			_, err := apply(r.sagaOperator(reason), ctx, admin.Of(v.Saga, v.Key))
			return a.Button + " requested.", err
		}
		return a, nil
	}
}
