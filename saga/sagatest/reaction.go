package sagatest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/cmptest"
	"github.com/daybook-go/daybook/saga"
)

// runTwice runs a reaction twice, fails the test unless both results are equal, and applies the result. It returns an
// error only for a refused operator action.
func (s *Scenario) runTwice(method string, in flow.Input, run func() (*flow.Instance, flow.Effects, error)) error {
	s.t.Helper()
	i, fx, err := run()
	if _, refused := errors.AsType[*saga.ActionError](err); refused {
		return err
	}
	if err != nil {
		s.fatalf("%s: the reaction failed: %v", method, err)
	}
	if s.changedState != nil {
		s.fatalf("%s: %s", method, s.changedState.Explain())
	}
	other, fx2, err := run()
	if err != nil {
		s.fatalf("%s: the reaction is not pure: it failed only on the second call: %v", method, err)
	}
	if diff := gocmp.Diff(fx, fx2, cmptest.Everything, cmpopts.EquateNaNs()) + gocmp.Diff(i, other, cmptest.Everything, cmpopts.EquateNaNs()); diff != "" {
		s.fatalf("%s: the reaction is not pure: it must depend only on the state and the input, not on the clock, randomness or map order (-first +second):\n%s", method, diff)
	}
	decoded := s.roundTrip(method, i)
	if diff := diffDecoded(i.Data, decoded.Data); diff != "" {
		s.fatalf("%s: the state changes when it is stored (-original +decoded):\n%sexport its fields, and check their struct tags and marshal methods", method, diff)
	}
	s.repeatReaction(method, in, run)
	in.Payload = cmp.Or(in.Payload, fx.Result)
	s.checkCopies(method, in, i.Data, fx.Commands)
	s.instance = decoded
	s.applyEffects(fx)
	if fx.Ignored > 0 {
		s.holdIgnored(in)
	}
	for _, stray := range fx.Strays {
		s.reportStray(method, stray)
	}
	s.endElapsedPauses(method, fx.Timers)
	if len(s.preceding) == 0 { // otherwise those events come first
		s.fireElapsed(method)
	}
	return nil
}

// endElapsedPauses fires the new timers of pauses whose time has already passed, as a manager does at once.
func (s *Scenario) endElapsedPauses(method string, set []flow.Timer) {
	s.t.Helper()
	for _, t := range set {
		due, pending := s.timers[t.Name]
		if pending && !due.After(s.now) && strings.HasSuffix(t.Name, untilTimer) && s.parts.Machine.Kind() == "process" {
			delete(s.timers, t.Name)
			s.react(method, flow.Input{Now: s.now, Timer: t.Name})
		}
	}
}

// fireElapsed fires the timers that a DeadlineAt or a [saga.CountFrom] has set for a time that has passed.
func (s *Scenario) fireElapsed(method string) {
	s.t.Helper()
	for _, name := range s.elapsed {
		if due, pending := s.timers[name]; pending && !due.After(s.now) {
			delete(s.timers, name)
			s.react(method, flow.Input{Now: s.now, Timer: name})
		}
	}
	s.elapsed = nil
}

// checkCopies fails the test if a personal value could not be erased from the state or a command.
func (s *Scenario) checkCopies(method string, in flow.Input, state any, commands []flow.Command) {
	s.t.Helper()
	if err := flow.CheckCopies(in.Payload, state, commands); err != nil {
		s.fatalf("%s: %v", method, err)
	}
}

// roundTrip returns a copy of i that was encoded and decoded, as if it had been loaded from the database.
func (s *Scenario) roundTrip(method string, i *flow.Instance) *flow.Instance {
	s.t.Helper()
	data, contentType, steps, err := s.parts.Machine.Encode(i)
	if err != nil {
		s.fatalf("%s: the state cannot be encoded: %v", method, err)
	}
	decoded := *i
	if err := s.parts.Machine.Restore(&decoded, data, contentType, steps); err != nil {
		s.fatalf("%s: the state cannot be decoded: %v", method, err)
	}
	return &decoded
}

// diffDecoded compares a value with its decoded copy. Nil and empty collections are equal, and so are NaNs.
func diffDecoded(original, decoded any) string {
	return gocmp.Diff(original, decoded, cmptest.Everything, cmpopts.EquateEmpty(), cmpopts.EquateNaNs())
}

// applyEffects records the history, commands and timers of a reaction, as a manager would store them.
func (s *Scenario) applyEffects(fx flow.Effects) {
	for _, e := range fx.History {
		text := e.Kind
		if e.Step != "" {
			text += " " + e.Step
		}
		if e.Text != "" {
			text += ": " + e.Text
		}
		s.note(text)
	}
	s.recordCommands(fx)
	if fx.CancelAll {
		clear(s.timers)
	}
	for _, name := range fx.Cancel {
		delete(s.timers, name)
	}
	for _, t := range fx.Timers {
		from := cmp.Or(t.From, s.now)
		s.timers[t.Name], s.timerActions[t.Name] = from.Add(t.After+t.Spread), t.Description
		kind := s.parts.Machine.Kind()
		if t.After == 0 && (kind == "process" && strings.HasSuffix(t.Name, deadlineTimer) || kind == "after" && !t.From.IsZero()) {
			s.elapsed = append(s.elapsed, t.Name)
		}
	}
}

// note adds a line to the history that a failed test prints.
func (s *Scenario) note(text string) {
	s.history = append(s.history, fmt.Sprintf("%8s  %s", "+"+s.now.Sub(StartedAt).String(), text))
}

// preparer encodes commands with the default codec, and rejects a payload that changes when it is decoded again.
type preparer struct{ payloads map[string]any }

func (p preparer) Prepare(ctx context.Context, to string, payload any) (flow.Command, error) {
	if payload == nil {
		return flow.Command{}, errors.New("the payload is nil")
	}
	if call, ok := payload.(flow.CallRequest); ok {
		return flow.Command{Type: call.Type, Target: flow.CallTarget(call.Seed.String(), call.Item), ContentType: call.ContentType, Data: call.Data}, nil
	}
	data, err := encodeLossless("command", payload)
	if err != nil {
		return flow.Command{}, err
	}
	message := eventstore.To(defaultStream, eventstore.AnyVersion, eventstore.EventData{ID: uuid.Max, Type: "command", ContentType: eventstore.Msgpack.ContentType()})
	message.PartitionKey = to // the outbox validates a target like a partition key
	if _, _, err := eventstore.Prepare(ctx, []eventstore.Write{message}); err != nil {
		return flow.Command{}, fmt.Errorf("the outbox rejects its target: %w", err)
	}
	c := flow.Command{Type: reflect.TypeOf(payload).String(), Target: to, ContentType: eventstore.Msgpack.ContentType(), Data: data, Payload: payload}
	p.payloads[c.Type+string(c.Data)] = payload
	return c, nil
}
