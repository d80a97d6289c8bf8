package console

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/saga/admin"
)

// refusalPrefix matches the start of the stored result of a refused answer.
var refusalPrefix = regexp.MustCompile(`^saga: answer .*?" run \d+: `)

// advises reports whether a problem of the step is resolved by "daybook saga verb".
func (v sagaView) advises(verb, step string) bool {
	return slices.ContainsFunc(v.Problems, func(p admin.Problem) bool {
		return (p.Step == step || slices.Contains(p.Items, step)) && slices.Contains(flow.ActionsIn(p.Commands), verb)
	})
}

// awaitsResult reports whether the step waits for an event or a time, or its command was sent and has not succeeded yet.
func (v sagaView) awaitsResult(step string) bool {
	s := v.step(step)
	begun := s.Intent > 0 || s.Kind == string(flow.KindWait) || s.Kind == string(flow.KindUntil)
	return v.State == string(flow.Running) && begun && (s.State == string(flow.Waiting) || s.State == string(flow.RetryLater))
}

func (v sagaView) step(name string) admin.StepInfo {
	if s := v.steps[name]; s != nil {
		return *s
	}
	return admin.StepInfo{}
}

// describeAnswer completes a with the form for the result of a step.
func (v sagaView) describeAnswer(r *request, a action, step admin.StepInfo) action {
	a.Button, a.Title = "Record result", "Record the result of step "+stepLabel(step.Name)+"?"
	a.Text = "The saga continues as if the step had reported this result. Check it in the system that executes the step: this cannot be reversed."
	const unencrypted = " It is stored unencrypted: do not include personal data."
	outcome := input{Name: "outcome", Label: "Outcome", Options: []option{{"done", "It succeeded"}, {"refused", "It had no effect: do not retry it"}}}
	event := input{Name: "event", Label: "Event type", Hint: "Optional. An answer event of this step, which is applied to the saga's state."}
	payload := input{Name: "payload", Label: "Event payload", Hint: "The event as JSON." + unencrypted, Multiline: true}
	switch {
	case flow.IsFinalStep(step.Name) || v.Kind == "after": // these can only succeed, and have no answer events
	case step.Kind == string(flow.KindUntil):
		a.Button = "End now"
		a.Title = "End step " + step.Name + " before its time?"
		a.Text = "The saga continues with its next step at once. This cannot be reversed."
	case step.Kind == string(flow.KindEach), len(v.inside[step.Name]) > 1: // an event answers only one step
		a.Inputs = []input{outcome}
	case step.LacksResult:
		payload.Label, payload.Hint = "Result", "If it succeeded, the value that the step's function returns, as JSON."+unencrypted
		a.Inputs = []input{outcome, payload}
	default:
		a.Inputs = []input{outcome, event, payload}
	}
	a.Run = func(ctx context.Context, reason string) (string, error) {
		answer := admin.HandAnswer{Refused: r.input(outcome) == "refused", Type: r.input(event), Payload: json.RawMessage(r.input(payload))}
		if step.LacksResult && !answer.Refused {
			answer.Type = flow.ResultAnswer
		}
		switch empty := len(answer.Payload) == 0; {
		case answer.Type == "" && empty:
			answer.Payload = nil
		case answer.Type == "" && step.LacksResult:
			return "", payload.invalid("is set, but a step without effect has no result. Clear it, or change the outcome.")
		case answer.Type == "":
			return "", event.invalid("is empty, but there is a payload. Enter the event's type, or clear the payload.")
		case empty:
			return "", payload.invalid("is empty. Enter JSON, such as `{\"id\": 7}`, or text in double quotes.")
		default:
			if err := json.Unmarshal(answer.Payload, new(json.RawMessage)); err != nil {
				return "", payload.invalid("is not JSON: %v. Put names and text in double quotes, as in `{\"id\": \"a7\"}`.", err)
			}
		}
		plan, err := r.sagaOperator(reason).Answer(ctx, admin.Of(v.Saga, v.Key), step.Name, answer)
		if err != nil {
			return "", err
		}
		return r.awaitAnswer(ctx, plan)
	}
	return a
}

// awaitAnswer returns a worker's refusal as an error, so that the form can be corrected. Only a worker has the saga's
// definition, which says whether a result fits.
func (r *request) awaitAnswer(ctx context.Context, plan admin.Plan) (message string, err error) {
	if plan.Running() && plan.Waits == "" {
		waiting, cancel := context.WithTimeout(ctx, workerTimeout)
		defer cancel()
		plan, _ = admin.WaitPlan(waiting, r.pool, plan.ID, nil, admin.InSchema(r.schema)) // the request is stored even if the wait fails
	}
	switch {
	case len(plan.Refusals) > 0:
		text := refusalPrefix.ReplaceAllString(plan.Refusals[0].Result, "") // the form already names the instance
		r.hideErrors(&text)
		return "", conflict("The saga did not accept this result: %s", text)
	case plan.Done > 0:
		return "Result recorded.", nil
	}
	return "Result submitted. A worker has yet to accept it.", nil
}
