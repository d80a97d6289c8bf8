package saga

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/flow"
)

// addPlanned builds a command from state, records it, and returns its description. If the command is a call, it gets
// the idempotency key of the step's intent keyIntent.
func (t *transition) addPlanned(c flow.Command, plan commandPlan, state any, keyIntent int) (string, error) {
	if plan.call == nil {
		to, payload := plan.build(state)
		return t.addCommand(c, to, payload)
	}
	data, err := stored.EncodeState(t.m.state, state, nil)
	if err != nil {
		return "", fmt.Errorf("saga: encode the state of %s: %w", t.i.Ref, err)
	}
	id := flow.CommandID(t.i.Ref, c.Step, flow.Do, keyIntent)
	request := flow.CallRequest{
		Type: plan.call.commandType, Seed: uuid.NewSHA1(t.i.StartedBy, id[:]), ContentType: stored.ContentType(t.m.state), Data: data,
	}
	if _, err := t.addCommand(c, "", request); err != nil {
		return "", err
	}
	key := t.fx.Commands[len(t.fx.Commands)-1].Target
	if c.Direction == flow.Undo {
		return callName + " that undoes key " + key, nil
	}
	return callName + " with key " + key, nil
}

// keepKey makes the next call of a step reuse the idempotency key of the latest, whose outcome is unknown. A step that
// has an undo is undone instead, so each of its intents has its own key.
func keepKey(s *flow.Step) {
	if s.Call {
		s.KeyIntent = cmp.Or(s.KeyIntent, s.Intent)
	}
}

// foldsResult reports whether the step is a call whose result changes the state.
func (s *stepPlan) foldsResult() bool { return s.send.call != nil && s.send.call.fold != nil }

// lacksResult reports whether the step's latest call has yet to deliver a result that the state needs.
func lacksResult(step *stepPlan, s *flow.Step) bool {
	return step.foldsResult() && s.Intent > 0 && !s.Carried
}

// lostResult returns the failure that replaces the successful reply of a call whose result is missing.
func lostResult(r flow.Reply) *flow.Reply {
	r.State, r.Code, r.Reason = flow.ReplyFailed, "result_lost", cmp.Or(r.Reason, "the call succeeded, but its result is no longer stored")
	return &r
}

// onResult handles the first successful reply to a call whose result changes the state.
func (t *transition) onResult(step *stepPlan, s *flow.Step) error {
	call, intent := step.send.call, t.in.Origin.Intent
	answer := answerPlan{outcome: succeeded, fold: func(state, _ any, _ *eventstore.RecordedEvent) (any, error) {
		result, _, err := stored.Decode(call.results, eventstore.Msgpack, 1, []byte(t.in.Reply.Result))
		if misread := stored.EvidenceOf(err); misread > stored.Weak {
			err = fmt.Errorf("it has a field that %s lacks, and lacks one of its fields", call.result)
		} else if misread == stored.Weak {
			err = nil
		}
		if err != nil {
			return nil, fmt.Errorf("saga: %s: read the result of step %q: %w: restore the stored names and types of the result's fields", t.i.Ref, step.name, err)
		}
		t.fx.Result = result
		return call.fold(state, result), nil
	}}
	switch {
	case step.succeedsOnReply, s.Answered && intent == s.Intent, s.UndoIntent > 0 && intent <= s.Undoes:
		return t.onSuccess(step, s, intent, answer) // a step that was undone without this result is undone again
	case intent < s.Intent:
		t.fx.Ignored++
		return nil
	}
	t.note("answered", step.name, "the call returned")
	return t.fold(answer)
}

// foldHandResult applies the result of a call that an operator supplies as JSON.
func (t *transition) foldHandResult(step *stepPlan, payload []byte) error {
	result := reflect.New(step.send.call.result)
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(result.Interface()); err != nil {
		return t.actionError(step.name, "the result cannot be read: "+err.Error(), fmt.Sprintf("pass a %s as JSON", result.Type().Elem()))
	}
	t.fx.Result = result.Elem().Interface()
	t.i.Data = step.send.call.fold(t.i.Data, t.fx.Result)
	return nil
}
