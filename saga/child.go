package saga

import (
	"context"
	"fmt"
	"maps"
	"reflect"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// CodeFailed is the code that OnRefusal and OnItemRefusal get for a child that gives up after a fault.
const CodeFailed = "failed"

// Child returns the Do of a step with [Step.Each] that runs a sequence of steps for every item, such as the part of an
// order that one seller fulfils:
//
//	func partsOf(o *Order) *map[string]Part { return &o.Parts }
//
//	{Name: "seller", Each: Order.sellers, Do: saga.Child(partsOf, fulfil), Optional: true, OnItemRefusal: Order.leaveOut}
//
// parts returns the address of a map that is a field of the state. The map's entry for an item is the state of that
// child's steps. It must exist when the step starts, and must never be deleted, because a late undo is built from it. The
// entry of a child that is left out keeps its results.
//
// The children advance independently, by the rules of [Step.Steps]. The step may set only Name, If, Each, Do, Optional
// and OnItemRefusal. Its steps may have Each and Steps, but no other Child. Their answers by key need [ItemKeyOf].
//
// A step of a child is stored as "NAME:KEY", and an item of that step as "NAME:KEY:ITEM". In these names, the key has
// "%25" for "%" and "%3A" for ":", and at most 200 bytes. [Invocation.Item] is the innermost item, as Each returned it.
//
// An instance with children has at most 1,000 stored steps: one for each child, and one for each of its steps and their
// items. They are counted before the first child starts, and an instance with more is stuck then.
func Child[S, C any](parts func(*S) *map[string]C, steps []Step[C]) Command[S] {
	return Command[S]{kind: flow.KindChild, child: &childSpec{
		part:     partsIn(parts),
		compile:  func(m *processMachine, q *sequence) { compileSteps(m, q, steps) },
		check:    func(c listValidator) { checkSteps(c, steps) },
		inState:  isField(parts),
		hasPivot: pivotOf(steps) >= 0,
	}}
}

// childSpec holds the arguments of [Child], without type parameters.
type childSpec struct {
	part     *partPlan
	compile  func(*processMachine, *sequence)
	check    func(listValidator)
	inState  bool // the map is a field of the state
	hasPivot bool
}

// partPlan finds the states of the children of a [Child], their parts, in the state of the instance. Keys are unescaped.
type partPlan struct {
	goType reflect.Type
	get    func(state any, key string) (part any, ok bool)
	// with and alone return a state with another map, and leave their argument as it is.
	with  func(state any, key string, part any) any
	alone func(state any, key string) any // without the other parts
}

func partsIn[S, C any](parts func(*S) *map[string]C) *partPlan {
	return &partPlan{
		goType: reflect.TypeFor[C](),
		get: func(state any, key string) (any, bool) {
			s := state.(S)
			part, ok := (*parts(&s))[key]
			return part, ok
		},
		with: func(state any, key string, part any) any {
			s := state.(S)
			all := make(map[string]C, len(*parts(&s)))
			maps.Copy(all, *parts(&s))
			all[key] = part.(C)
			*parts(&s) = all
			return s
		},
		alone: func(state any, key string) any {
			s := state.(S)
			*parts(&s) = map[string]C{key: (*parts(&s))[key]}
			return s
		},
	}
}

// isField reports whether parts returns the address of a field of S. A map behind a pointer is shared by all copies of
// the state, so replacing it in one copy would change the others.
func isField[S, C any](parts func(*S) *map[string]C) bool {
	var probe S
	var address *map[string]C
	err := catchPanic(func() error {
		address = parts(&probe)
		return nil
	})
	return err == nil && hasField(reflect.ValueOf(&probe).Elem(), reflect.ValueOf(address))
}

func hasField(v, address reflect.Value) bool {
	if v.Kind() == reflect.Map {
		return v.Addr().Pointer() == address.Pointer()
	}
	for n := 0; v.Kind() == reflect.Struct && n < v.NumField(); n++ {
		if hasField(v.Field(n), address) {
			return true
		}
	}
	return false
}

// adapt gives the function of a child's call its part. The command holds a whole state, so that StateUpcasters apply.
func (p *partPlan) adapt(call flow.Call) flow.Call {
	argument := func(state any, path string) (any, string, error) {
		key, item := flow.SplitItem(path)
		key = flow.UnescapeKey(key)
		part, ok := p.get(state, key)
		if !ok {
			return nil, "", bus.Permanent(fmt.Errorf("saga: %s: the stored state has no entry for child %q: let StateUpcasters keep the entries of its map", call.Type, key))
		}
		if item == "" {
			item = key
		}
		return part, item, nil
	}
	adapted := call
	adapted.Takes = p.goType
	adapted.Argument = argument
	adapted.Run = func(ctx context.Context, state any, key, undoes uuid.UUID, path string) (flow.CallResult, error) {
		part, item, err := argument(state, path)
		if err != nil {
			return flow.CallResult{}, err
		}
		return call.Run(ctx, part, key, undoes, item)
	}
	return adapted
}
