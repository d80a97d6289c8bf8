package flow

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Reader is a [Machine] or a [Reactor]. If it has a method Catalog, it also reads renamed and split events.
type Reader interface {
	Types() []string
	Decode(e eventstore.RecordedEvent) (any, error)
}

// EventPart is a stored event under its current type name, or one part of an event that an upcaster splits.
type EventPart struct {
	Event   *eventstore.RecordedEvent // its Data is still that of the stored event, so do not decode or store it
	Payload any
	Index   int // index among all parts of the stored event
	Split   bool
}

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
			parts = append(parts, EventPart{&current, p.Payload, i, !declared.Current()})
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
	if r, ok := r.(interface{ Catalog() *eventstore.Catalog }); ok {
		return r.Catalog(), upcast.Of(r.Catalog())[name]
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
