package saga

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Then returns c with a fold for the result of its command. c must be a [Send] or a [SendEach] that is the Do of a step:
//
//	Do: saga.Send(Run.order).Then(Run.ordered)
//
// fold returns the state after the command has succeeded, and must be pure. It is applied once per result. If the step has
// Succeeded events, it is done when both the result and one of those events have arrived.
//
// R must be the result that the command declares, with aggregate.Returns or daybook.Transaction. Otherwise the
// registration fails. It may have personal fields, and at most 1 MiB.
func (c Command[S]) Then[R any](fold func(S, R) S) Command[S] {
	c.then = &thenSpec{result: reflect.TypeFor[R](), repeated: c.then != nil}
	if fold != nil {
		c.then.fold = func(state any, _ string, result any) any { return fold(state.(S), result.(R)) }
	}
	return c
}

// ThenEach is [Command.Then] for a [SendEach] whose fold needs the key of the item.
func (c Command[S]) ThenEach[R any](fold func(state S, item string, result R) S) Command[S] {
	c.then = &thenSpec{result: reflect.TypeFor[R](), repeated: c.then != nil, perItem: true}
	if fold != nil {
		c.then.fold = func(state any, item string, result any) any { return fold(state.(S), item, result.(R)) }
	}
	return c
}

// thenSpec holds the argument of [Command.Then], without type parameters.
type thenSpec struct {
	result            reflect.Type
	fold              resultFold
	perItem, repeated bool
}

// resultFold returns the state after the result of a step, or of one of its items.
type resultFold func(state any, item string, result any) any

func checkThen[S any](c *validator, step, field string, command Command[S]) {
	switch then := command.then; {
	case command.payload == nil:
		c.addError(step, "remove it; a saga.Call takes its fold as an argument", "field %s: only a Send or a SendEach can have Then", field)
	case field != "Do":
		c.addError(step, "remove Then", "field %s: only the result of a step's own command can be folded into the state", field)
	case then.fold == nil:
		c.addError(step, "pass a function to Then", "field %s: Then has no function", field)
	case then.repeated:
		c.addError(step, "join the two functions", "field %s: Then is given twice", field)
	case then.perItem && !command.perItem:
		c.addError(step, "use Then", "field %s: ThenEach needs a SendEach", field)
	default:
		c.checkResult(step, field, then.result)
	}
}

func (c *validator) checkResult(step, field string, result reflect.Type) {
	if storedType(result).Kind() == reflect.Interface {
		c.addError(step, "return a concrete type", "field %s: the result %s is an interface", field, result)
		return
	}
	c.checkStorable(step, "the result", result)
}

// storedType returns the type as which a result is stored; see [flow.StoredResult].
func storedType(result reflect.Type) reflect.Type {
	if result.Kind() == reflect.Pointer {
		return result.Elem()
	}
	return result
}

// resultPlan reads the results of a call or a command.
type resultPlan struct {
	of     string // "call" or "command"
	goType reflect.Type
	chain  *upcast.Chain // nil if the result is discarded
}

// bind makes the plan able to read results, unless the definition is invalid.
func (p *resultPlan) bind(c *validator, step, field string) {
	if len(c.errs) > 0 {
		return
	}
	var err error
	if p.chain, err = stored.NewChain(storedType(p.goType), eventstore.Msgpack, nil); err != nil {
		c.addError(step, "return another type", "field %s: the result %s cannot be stored: %v", field, p.goType, err)
	}
}

// resultOf returns the result in a successful reply, or why it is unusable.
func (p *resultPlan) resultOf(r *flow.Reply) (any, error) {
	if r.ContentType == "" {
		return nil, errors.New(cmp.Or(r.Reason, "the "+p.of+" succeeded, but its result is no longer stored"))
	}
	result, err := p.decode(r.Result)
	if misread := stored.EvidenceOf(err); misread > stored.Weak {
		err = fmt.Errorf("it has a field that %s lacks, and lacks one of its fields", p.goType)
	} else if misread == stored.Weak {
		err = nil
	}
	if err != nil {
		return nil, fmt.Errorf("the %s succeeded, but its result cannot be read: %w: restore the stored names and types of the result's fields", p.of, err)
	}
	return result, nil
}

// decode reverses [flow.EncodeResult]. Like [stored.Decode], it may return a result together with an error.
func (p *resultPlan) decode(data string) (any, error) {
	pointer := p.goType.Kind() == reflect.Pointer
	if pointer && data == flow.NilResult {
		return reflect.Zero(p.goType).Interface(), nil
	}
	value, _, err := stored.Decode(p.chain, eventstore.Msgpack, 1, []byte(data))
	if !pointer || value == nil {
		return value, err
	}
	result := reflect.New(p.goType.Elem())
	result.Elem().Set(reflect.ValueOf(value))
	return result.Convert(p.goType).Interface(), err
}
