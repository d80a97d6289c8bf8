package saga

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/flow"
)

// addPlanned builds a command from state, records it, and returns its description. If the command is a call, it gets
// the idempotency key of the step's intent keyIntent.
func (t *transition) addPlanned(c flow.Command, plan commandPlan, state any, keyIntent int) (string, error) {
	_, item := flow.SplitItem(c.Step)
	if plan.call == nil {
		to, payload := plan.build(state, item)
		return t.addCommand(c, to, payload)
	}
	data, err := stored.EncodeState(t.m.state, state, nil)
	if err != nil {
		return "", fmt.Errorf("saga: encode the state of %s: %w", t.i.Ref, err)
	}
	id := flow.CommandID(t.i.Ref, c.Step, flow.Do, keyIntent)
	request := flow.CallRequest{
		Type: plan.call.commandType, Seed: uuid.NewSHA1(t.i.StartedBy, id[:]), Item: item, ContentType: stored.ContentType(t.m.state), Data: data,
	}
	if _, err := t.addCommand(c, "", request); err != nil {
		return "", err
	}
	key, _ := flow.SplitCallTarget(t.fx.Commands[len(t.fx.Commands)-1].Target)
	if c.Direction == flow.Undo {
		return callName + " that undoes key " + key, nil
	}
	return callName + " with key " + key, nil
}

// keepKey makes the next call of a step reuse the idempotency key of the latest, whose outcome or result is unknown.
// An undo ends the reuse.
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

// onResult handles the first successful reply to a call whose result changes the state.
func (t *transition) onResult(step *stepPlan, s *flow.Step) error {
	intent := t.in.Origin.Intent
	succeeds := step.succeedsOnReply || s.Answered && intent == s.Intent ||
		s.UndoIntent > 0 && intent <= s.Undoes // a step that was undone without this result is undone again
	if !succeeds && intent < s.Intent {
		t.fx.Ignored++
		return nil
	}
	state, err := t.foldResult(step.send.call)
	if err != nil {
		return t.onUnusableResult(step, s, err)
	}
	if succeeds {
		folded := func(_, _ any, _ *eventstore.RecordedEvent) (any, error) { return state, nil }
		return t.onSuccess(step, s, intent, answerPlan{outcome: succeeded, fold: folded})
	}
	t.note("answered", step.name, "the call returned")
	t.i.Data = state
	return nil
}

// foldResult returns the state with the result in the input's reply. It fails if that state cannot be stored.
func (t *transition) foldResult(call *callPlan) (state any, _ error) {
	r := t.in.Reply
	if r.ContentType == "" {
		return nil, errors.New(cmp.Or(r.Reason, "the call succeeded, but its result is no longer stored"))
	}
	result, err := call.decodeResult(r.Result)
	if misread := stored.EvidenceOf(err); misread > stored.Weak {
		err = fmt.Errorf("it has a field that %s lacks, and lacks one of its fields", call.result)
	} else if misread == stored.Weak {
		err = nil
	}
	if err != nil {
		return nil, fmt.Errorf("the call succeeded, but its result cannot be read: %w: restore the stored names and types of the result's fields", err)
	}
	err = catchPanic(func() error {
		state = call.fold(t.i.Data, result)
		_, err := stored.EncodeState(t.m.state, state, nil)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the call succeeded, but its result cannot be added to the state: %w", err)
	}
	t.fx.Result = result
	return state, nil
}

// onUnusableResult handles a call that succeeded, but whose result cannot reach the state. That is no reason to undo
// the call, so the step loses its deadline and waits for an operator. It stays Waiting, so that a compensation with
// another cause still undoes it.
func (t *transition) onUnusableResult(step *stepPlan, s *flow.Step, cause error) error {
	latest := t.in.Origin.Intent == s.Intent
	s.Carried = s.Carried && !latest
	text := cause.Error()
	switch {
	case latest && t.i.State == flow.Running && !undoSent(s):
		s.State, s.EndedAt = flow.Waiting, time.Time{}
		s.Text = "result_lost: " + text
		keepKey(s)
		t.closeStep(step, s)
		t.markStuck(step.name, flow.DeadLetter, s.Text+"; fix the cause and retry the step, which keeps its key, or answer it with the result")
	case t.in.Reply.ContentType == "" || !step.undo.isSet(): // no undo can use the result
		t.ignore(step.name, text)
	default: // a redrive can still deliver the result to an undo
		return fmt.Errorf("saga: %s: step %q: %w", t.i.Ref, step.name, cause)
	}
	return nil
}

// keyExtra returns the entry of Instance.Extra that holds the intent whose idempotency key a later intent has reused.
// The undo of the later intent needs it. The entry is stored, so its name must not change.
func keyExtra(step string, intent int) string { return "key:" + step + "/" + strconv.Itoa(intent) }

// keyIntentOf returns the intent that determines the idempotency key of an intent of a step with an undo.
func (t *transition) keyIntentOf(step string, intent int) int {
	if reused, err := strconv.Atoi(t.i.Extra[keyExtra(step, intent)]); err == nil {
		return reused
	}
	return intent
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
