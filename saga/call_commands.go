package saga

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/saga/flow"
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
	key, _ := flow.SplitItem(c.Target)
	if c.Direction == flow.Undo {
		return callName + " that undoes key " + key, nil
	}
	return callName + " with key " + key, nil
}

// handResult returns the result of a step's call or command that an operator's answer supplies as JSON.
func (r *recorder) handResult(step string, p *resultPlan) (any, error) {
	e := r.in.Action.Event
	if e == nil || e.Type != flow.ResultAnswer {
		remedy := fmt.Sprintf("pass the event type %q with a %s as its JSON payload", flow.ResultAnswer, p.goType)
		if p.of == callName {
			remedy += ", or retry the step"
		}
		return nil, r.actionError(step, "the state needs the result of the "+p.of, remedy)
	}
	result := reflect.New(p.goType)
	decoder := json.NewDecoder(bytes.NewReader(e.Data))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(result.Interface()); err != nil {
		return nil, r.actionError(step, "the result cannot be read: "+err.Error(), fmt.Sprintf("pass a %s as JSON", p.goType))
	}
	return result.Elem().Interface(), nil
}
