package sagatest

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/sentinel"
)

// Call represents a call of a function in [Scenario.ThenSends]. It is the name of a step, such as "charge", or that
// name with the suffix ".undo". A final call is "completed" or "compensated". The call of a [saga.CallOn] has the
// reactor's name.
type Call string

// WhenCallReturns delivers what the function of a step's last [saga.Call] returns, without running it. While the step
// is being compensated, it applies to the undo. result is ignored if err is not nil or the call has no fold.
//
// An error that is marked with bus.Refuse refuses the step, and one marked with bus.Permanent fails it for good. Any
// other error means that the function failed in every attempt that the dispatcher made.
func (s *Scenario) WhenCallReturns(step string, result any, err error) *Scenario {
	s.t.Helper()
	const method = "WhenCallReturns"
	s.requireChecked(method)
	o, _ := s.lastCommand(step)
	call, ok := s.callOf(s.commandsByID[o.ID])
	if !ok {
		s.fatalf("%s: the last command of step %q is not a call: check the name, or use WhenReply", method, step)
	}
	r := flow.Reply{Command: o.ID, State: flow.ReplyDone, At: s.now}
	if err != nil {
		r.State, r.Reason, r.Attempts = flow.ReplyFailed, err.Error(), max(0, s.commandsByID[o.ID].Retry.Attempts)
	}
	if refusal, refused := errors.AsType[*sentinel.Refusal](err); refused && sentinel.Marked[*sentinel.Refusal](err) {
		r.State, r.Code, r.Attempts = flow.ReplyRefused, refusal.Code, 0
	} else if _, permanent := errors.AsType[*sentinel.Permanent](err); permanent {
		r.Code, r.Attempts = flow.CodePermanent, 0
	} else if err == nil && call.Result != nil {
		if want := call.Result.GoType(); reflect.TypeOf(result) != want {
			s.fatalf("%s: the result is a %T, but the function of step %q returns a %s", method, result, step, want)
		}
		data, err := encodeLossless("result", result)
		if err != nil {
			s.fatalf("%s: %v", method, err)
		}
		r.Result, r.ContentType = string(data), eventstore.Msgpack.ContentType()
	}
	s.react(method, flow.Input{Now: s.now, Origin: o, Reply: &r})
	s.afterWhen = true
	return s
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
	switch {
	case s.parts.Reactor != nil:
		return Call(s.def.Name())
	case c.Direction == flow.Undo:
		return Call(c.Step + ".undo")
	}
	return Call(c.Step)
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
