package aggregate

import (
	"reflect"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
)

// The generic types of this package are thin shells around an untyped core. The compiler builds every method of a
// generic type again in each package that names an instance of it, and builds the core only once. This file has the
// forms in which states and decisions pass between the two. An event passes as an any.

// stateBox holds a state for the core. Its zero value holds the zero state.
//
// A fold changes the state in place, and assigning a box does not copy the state. A box therefore has one owner. Code
// that keeps a state and also passes it on must call [stateType.clone]. A [stateCopier] copies its maps and slices too.
type stateBox struct {
	pointer any // a *S, or nil
}

// unbox returns the state in b, copied by assignment.
func unbox[S any](b stateBox) (state S) {
	if b.pointer != nil {
		state = *b.pointer.(*S)
	}
	return state
}

// open returns the pointer through which a fold changes the state in b. For the zero box, it points to a new state.
func open[S any](b stateBox) *S {
	if b.pointer == nil {
		return new(S)
	}
	return b.pointer.(*S)
}

// stateType is the Go type of the states of an aggregate or a boundary.
type stateType struct{ goType reflect.Type }

// pointerTo returns a pointer to the state in b, for codecs and comparisons. It first gives the zero box its memory.
func (t stateType) pointerTo(b *stateBox) any {
	if b.pointer == nil {
		b.pointer = reflect.New(t.goType).Interface()
	}
	return b.pointer
}

// clone copies a state as an assignment does. The two states still share their maps, slices and pointers.
func (t stateType) clone(b stateBox) stateBox {
	copied := reflect.New(t.goType)
	if b.pointer != nil {
		copied.Elem().Set(reflect.ValueOf(b.pointer).Elem())
	}
	return stateBox{copied.Interface()}
}

// difference is [roundtrip.Difference] for two states.
func (t stateType) difference(a, b stateBox, strict bool) (part string, differs bool) {
	return roundtrip.Difference(t.pointerTo(&a), t.pointerTo(&b), strict)
}

// decider is a decision for the core. It leaves the box unchanged, and the caller owns the slice of events.
type decider func(stateBox) ([]any, error)

// decideOn calls a typed decision on behalf of a [decider].
func decideOn[S, E any](state stateBox, decide func(S) ([]E, error)) ([]any, error) {
	decided, err := decide(unbox[S](state))
	events := make([]any, len(decided))
	for i, event := range decided {
		events[i] = event
	}
	return events, err
}
