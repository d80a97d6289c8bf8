package console

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/saga/admin"
)

// allows reports whether an action applies now. Only a retry has a step.
func (v sagaView) allows(verb, step string) bool {
	switch {
	case slices.ContainsFunc(v.Actions, func(a admin.ActionInfo) bool { return a.State == "open" }), !v.EndedAt.IsZero():
		return false
	case verb == "retry":
		return slices.Contains(v.Retryable, step)
	case verb == "cancel":
		return v.Cancelable
	}
	return (verb == "resume") == (v.Reason == admin.ReasonPaused)
}

// buttons returns the actions that address the instance's problems, and the others that apply.
func (v sagaView) buttons() (remedies, others []button) {
	offer := func(to *[]button, verb, step, label, style string) {
		if v.allows(verb, step) {
			*to = append(*to, button{Label: label, Style: style, URL: link("saga-"+verb, "saga", v.Saga, "key", v.Key, "run", v.Run, "step", step)})
		}
	}
	for _, step := range v.Retryable {
		label := "Retry"
		if len(v.Retryable) > 1 {
			label += " " + stepLabel(step)
		}
		offer(&remedies, "retry", step, label, "primary")
	}
	for _, l := range v.Letters { // no problem names a dead letter that only shares the trace
		if slices.ContainsFunc(v.Problems, func(p admin.Problem) bool { return strings.Contains(p.Text, l.ID.String()) }) {
			remedies = append(remedies, button{Label: "Redrive " + l.Type, Style: "primary", URL: link("deadletter-redrive", "id", l.ID)})
		}
	}
	offer(&remedies, "resume", "", "Resume", "primary")
	offer(&others, "pause", "", "Pause", "")
	offer(&others, "cancel", "", "Cancel saga", "danger")
	return remedies, others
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
		case "cancel":
			a.Button, a.Text = "Cancel saga", "The saga stops and runs its compensations to undo the steps that have started. This cannot be reversed."
			a.Facts = append(a.Facts, fact{"Steps", fmt.Sprintf("%d finished, %d in progress", len(v.Done), len(v.Now))})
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
		a.Title = a.Button + " " + v.name() + "?"
		a.Run = func(ctx context.Context, reason string) (string, error) {
			_, err := apply(admin.Operator{DB: r.pool, Schema: r.schema, Actor: r.user.Name, Reason: reason}, ctx, admin.Of(v.Saga, v.Key))
			return a.Button + " requested.", err
		}
		return a, nil
	}
}
