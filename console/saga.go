package console

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/ops/browse"
	"github.com/daybook-go/daybook/saga/admin"
)

type sagaView struct {
	admin.Explanation
	Remedies []button
	Pending  bool // an action waits for a worker
	History  []activity
	Stored   browse.SagaData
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
	return sagaView{Explanation: e}, err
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
		entry := activity{At: a.At, Actor: a.Actor, Action: a.Action + " " + a.Step, Reason: a.Reason, State: a.State, Result: a.Result}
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
	p := page{Template: "saga", Title: v.name(), Badge: sagaStatus(v.State, v.Reason, v.Stuck)}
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
	switch sagaStatus(v.State, v.Reason, v.Stuck) {
	case "stuck":
		return "Stuck" + at
	case "retrying":
		return "Retrying automatically" + at
	case "paused":
		return "Paused by an operator"
	case "completed":
		return "Completed"
	case "compensated":
		return "Not completed: its steps were undone"
	case "compensating":
		return "Undoing its steps"
	}
	return "Running normally"
}

// Tone returns the color of the explanation.
func (v sagaView) Tone() string { return sagaTone(sagaStatus(v.State, v.Reason, v.Stuck)) }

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
	case "retrying", "retry", "paused", "undone", "compensating", "compensated":
		return "warn"
	case "not started", "skipped", "ignored":
		return "muted"
	}
	return "info"
}

// PreviousRun returns the number of the previous run, or 0 for the first run.
func (v sagaView) PreviousRun() int { return v.Run - 1 }
