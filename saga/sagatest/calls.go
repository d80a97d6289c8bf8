package sagatest

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Call represents a call of a function in [Scenario.ThenSends]. It is the name of a step, such as "charge", or that
// name with the suffix ".undo". A final call is "completed", "compensated" or "cancel_refused". The call of an item is "label:sku-1". The call of a [saga.CallOn] has the
// reactor's name.
type Call string

// WhenCallReturns delivers what the function of a step's last [saga.Call] returns, without running it. While the step
// is being compensated, it applies to the undo. step has the forms of [Scenario.WhenReply]. result is ignored if err is not nil or the call has no fold.
//
// An error that is marked with bus.Refuse refuses the step, and one marked with bus.Permanent fails it for good. Any
// other error means that the function failed in every attempt that the dispatcher made.
func (s *Scenario) WhenCallReturns(step string, result any, err error) *Scenario {
	s.t.Helper()
	const method = "WhenCallReturns"
	return s.whenResult(method, step, func(c *sentCommand) flow.Reply {
		s.t.Helper()
		call, ok := s.callOf(c.Command)
		if !ok {
			s.fatalf("%s: the last command of step %q is not a call: check the name, or use WhenReply", method, step)
		}
		r := replyOf(c, err)
		if err != nil || call.Result == nil {
			return r
		}
		r.Result = s.encodeResult(method, call.Step, call.Returns, result)
		r.ContentType = eventstore.Msgpack.ContentType()
		return r
	})
}

// WhenCommandReturns delivers the success of a step's last command, with the result that the step folds; see
// [saga.Command.Then]. step has the forms of [Scenario.WhenReply].
func (s *Scenario) WhenCommandReturns(step string, result any) *Scenario {
	s.t.Helper()
	const method = "WhenCommandReturns"
	return s.whenResult(method, step, func(c *sentCommand) flow.Reply {
		s.t.Helper()
		folded := s.foldedResult(c.Command)
		if folded == nil {
			s.fatalf("%s: the last command of step %q has no Then: check the name, or use WhenReply or WhenCallReturns", method, step)
		}
		return flow.Reply{State: flow.ReplyDone, Result: s.encodeResult(method, c.Step, folded, result), ContentType: eventstore.Msgpack.ContentType()}
	})
}

// foldedResult returns the type of the result that the step of a command folds with Then, or nil.
func (s *Scenario) foldedResult(c flow.Command) reflect.Type {
	step, _ := flow.SplitItem(c.Step)
	for _, send := range s.parts.Sends {
		if c.Direction == flow.Do && send.Step == step && send.Result != nil {
			return send.Result
		}
	}
	return nil
}

// encodeResult returns the stored form of the result of a step, which must have the type want.
func (s *Scenario) encodeResult(method, step string, want reflect.Type, result any) string {
	s.t.Helper()
	if result == nil && slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, want.Kind()) {
		result = reflect.Zero(want).Interface()
	}
	if reflect.TypeOf(result) != want {
		s.fatalf("%s: the result is a %T, but step %q returns a %s", method, result, step, want)
	}
	value, ok := flow.StoredResult(result)
	if !ok {
		return flow.NilResult
	}
	data, err := encodeLossless("result", value)
	if err != nil {
		s.fatalf("%s: %v", method, err)
	}
	if len(data) > flow.MaxResult {
		s.fatalf("%s: the result has %d bytes, and more than 1 MiB makes the instance stuck: return an ID instead", method, len(data))
	}
	return string(data)
}

// callOf returns the function that a sent command calls, if any.
func (s *Scenario) callOf(sent flow.Command) (flow.Call, bool) {
	n := slices.IndexFunc(s.parts.Calls, func(c flow.Call) bool { return c.Type == sent.Type })
	if n < 0 {
		return flow.Call{}, false
	}
	return s.parts.Calls[n], true
}

// callName returns the value that represents the command of a call in a check.
func (s *Scenario) callName(c flow.Command) Call {
	if s.parts.Reactor != nil {
		return Call(s.def.Name())
	}
	name := c.Step
	if p := s.instance.Step(name); p != nil && p.Item != "" {
		name = flow.ItemStep(declaredName(name), p.Item)
	}
	if c.Direction == flow.Undo {
		name += undoSuffix
	}
	return Call(name)
}

// encodeLossless encodes a command or result with the default codec, and rejects one that changes when it is decoded.
func encodeLossless(kind string, value any) ([]byte, error) {
	data, err := eventstore.Msgpack.Marshal(value)
	if err != nil {
		return nil, err
	}
	decoded := reflect.New(reflect.TypeOf(value))
	if err := eventstore.Msgpack.Unmarshal(data, decoded.Interface()); err != nil {
		return nil, err
	}
	if diff := diffDecoded(value, decoded.Elem().Interface()); diff != "" {
		return nil, fmt.Errorf("the %s changes when it is stored (-original +decoded):\n%s", kind, diff)
	}
	return data, nil
}
