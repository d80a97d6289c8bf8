package saga

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/flow"
)

// prepareCall makes c the command of a call with the given state, and returns its description. It gets the idempotency
// key of its step's intent keyIntent.
func (r *recorder) prepareCall(c *flow.Command, call *callPlan, state any, keyIntent int, item string) (string, error) {
	data, err := stored.EncodeState(call.state, state, nil)
	if err != nil {
		return "", fmt.Errorf("saga: encode the state of %s: %w", r.i.Ref, err)
	}
	ref := r.i.Ref
	ref.Salt = uuid.Nil // the key has the start event and the epoch anyway
	id := flow.CommandID(ref, c.Step, flow.Do, keyIntent)
	request := flow.CallRequest{
		Type: call.commandType, Seed: uuid.NewSHA1(r.i.StartedBy, id[:]), Epoch: r.i.KeyEpoch, Item: item,
		ContentType: stored.ContentType(call.state), Data: data,
	}
	if err := r.prepare(c, "", request); err != nil {
		return "", err
	}
	key, _ := flow.SplitCallTarget(c.Target)
	if c.Direction == flow.Undo {
		return callName + " that undoes key " + key, nil
	}
	return callName + " with key " + key, nil
}

// resultOf returns the result in the reply to a successful call, or why it is unusable.
func (c *callPlan) resultOf(r *flow.Reply) (any, error) {
	if r.ContentType == "" {
		return nil, errors.New(cmp.Or(r.Reason, "the call succeeded, but its result is no longer stored"))
	}
	result, err := c.decodeResult(r.Result)
	if misread := stored.EvidenceOf(err); misread > stored.Weak {
		err = fmt.Errorf("it has a field that %s lacks, and lacks one of its fields", c.result)
	} else if misread == stored.Weak {
		err = nil
	}
	if err != nil {
		return nil, fmt.Errorf("the call succeeded, but its result cannot be read: %w: restore the stored names and types of the result's fields", err)
	}
	return result, nil
}

// handResult returns the result of a step's call that an operator's answer supplies as JSON.
func (r *recorder) handResult(step string, call *callPlan) (any, error) {
	e := r.in.Action.Event
	if e == nil || e.Type != flow.ResultAnswer {
		return nil, r.actionError(step, "the state needs the result of the call",
			fmt.Sprintf("pass the event type %q with a %s as its JSON payload, or retry the step", flow.ResultAnswer, call.result))
	}
	result := reflect.New(call.result)
	decoder := json.NewDecoder(bytes.NewReader(e.Data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(result.Interface()); err != nil {
		return nil, r.actionError(step, "the result cannot be read: "+err.Error(), fmt.Sprintf("pass a %s as JSON", call.result))
	}
	return result.Elem().Interface(), nil
}
