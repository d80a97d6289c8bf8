package flow

import (
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// Parts is a checked definition. Either Machine or Reactor is set.
type Parts struct {
	Machine Machine
	Reactor Reactor
	Events  *eventstore.Catalog
	Sends   []Send // flows and WhenEach do not declare their commands
}

// Send is a command type that a definition declares, and where it does so.
type Send struct {
	Step, Field string
	Payload     reflect.Type
}

// Types returns the sorted wire names of the events that the definition reads.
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

// TypesOf returns the sorted event types that any of versions reads.
func TypesOf(versions []Parts) (types []string) {
	for _, v := range versions {
		types = append(types, v.Types()...)
	}
	slices.Sort(types)
	return slices.Compact(types)
}
