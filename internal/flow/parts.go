package flow

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Parts is a validated, compiled definition. Either Machine or Reactor is set.
type Parts struct {
	Machine Machine
	Reactor Reactor
	Events  *eventstore.Catalog
	State   *upcast.Chain // nil unless the user defines the state
	Sends   []Send        // the declared commands; flows and WhenEach declare none

	StartTypes []string // events that start an instance or trigger the reactor
	Start      Start
}

// Start is the position from which a saga reads when it is first installed.
type Start int

// The start positions. With the zero value, the saga starts where its source does.
const (
	FromBeginning Start = iota + 1
	FromNow
)

// StartOf returns the start position of the last version that declares one.
func StartOf(versions []Parts) (start Start) {
	for _, v := range versions {
		start = cmp.Or(v.Start, start)
	}
	return start
}

// Send is a command type that a definition declares, with the step and field that declare it.
type Send struct {
	Step, Field string
	Payload     reflect.Type
}

// Types returns the sorted names of the event types that the definition reads.
func (p Parts) Types() []string {
	if p.Reactor != nil {
		return p.Reactor.Types()
	}
	return p.Machine.Types()
}

// Version returns the version of the definition.
func (p Parts) Version() int {
	if p.Reactor != nil {
		return p.Reactor.Version()
	}
	return p.Machine.Version()
}

// TypesOf returns the sorted event types that any of versions reads, including former names.
func TypesOf(versions []Parts) (types []string) {
	for _, v := range versions {
		types = append(types, v.StoredTypes(v.Types())...)
	}
	slices.Sort(types)
	return slices.Compact(types)
}
