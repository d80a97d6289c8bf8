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
	Calls   []Call

	StartTypes []string // events that start an instance or trigger the reactor
	Start      Start
	Routing    Routing
	Outline    Outline // zero for a reactor
	Questions  []Question
	// IgnoresRefusals is set for a reactor that takes the refusal of any of its commands for a normal result.
	IgnoresRefusals bool
	// PathOf returns the path of a step of a process, as errors show it. It is nil for the other kinds.
	PathOf func(step string) string
}

// Definition is what a saga.Definition gives Daybook's packages. A type implements it by embedding a [Compiled].
type Definition interface{ compiled() Compiled }

// Compiled is the result of compiling a definition.
type Compiled struct {
	Parts Parts
	Err   error // the mistakes in the definition
}

func (c Compiled) compiled() Compiled { return c }

// PartsOf returns a definition in the form that a manager runs, or its mistakes.
func PartsOf(d Definition) (Parts, error) {
	c := d.compiled()
	if c.Err != nil {
		return Parts{}, c.Err
	}
	return c.Parts, nil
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
	Result      reflect.Type // nil unless the step folds the result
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

// Reader is a [Machine] or a [Reactor].
type Reader interface {
	Types() []string
	Decode(e eventstore.RecordedEvent) (any, error)
	Catalog() *eventstore.Catalog
}

// EventPart is a stored event under its current type name, or one part of an event that an upcaster splits.
type EventPart struct {
	Event   *eventstore.RecordedEvent // its Data is still that of the stored event, so do not decode or store it
	Stored  *eventstore.RecordedEvent // the stored event, or nil if that is Event
	Payload any
	Index   int // index among all parts of the stored event
	Split   bool
}

// StoredEvent returns the event as it is stored in the log.
func (p EventPart) StoredEvent() *eventstore.RecordedEvent { return cmp.Or(p.Stored, p.Event) }

// Expand decodes the parts of e that r reads. It returns [eventstore.ErrNewerVersion] for an event that needs newer
// code.
func Expand(r Reader, e *eventstore.RecordedEvent) ([]EventPart, error) {
	reads := func(name string) bool { return slices.Contains(r.Types(), name) }
	if reads(e.Type) {
		payload, err := r.Decode(*e)
		return []EventPart{{Event: e, Payload: payload}}, err
	}
	catalog, declared := declaration(r, e.Type)
	if declared == nil || !slices.ContainsFunc(declared.Yields(), reads) {
		return nil, upcast.CheckReplaced(r.Types(), e.Type, e.Metadata.Headers)
	}
	all, err := catalog.DecodeAll(*e)
	var parts []EventPart
	for i, p := range all {
		if reads(p.Type) {
			current := *e
			current.Type, current.ID = p.Type, p.ID
			parts = append(parts, EventPart{&current, e, p.Payload, i, !declared.Current()})
		}
	}
	return parts, err
}

// SchemaVersion returns the current version of an event type.
func SchemaVersion(r Reader, name string) int {
	if _, declared := declaration(r, name); declared != nil && declared.Chain != nil {
		return declared.Chain.Version()
	}
	return 1
}

func declaration(r Reader, name string) (*eventstore.Catalog, *upcast.Type) {
	if catalog := r.Catalog(); catalog != nil {
		return catalog, upcast.Of(catalog)[name]
	}
	return nil, nil
}

// StoredTypes returns the names under which events of the given current types may be stored.
func (p Parts) StoredTypes(current []string) []string {
	if p.Events == nil || len(current) == 0 {
		return current
	}
	return p.Events.StoredTypes(current...)
}
