package ability

import (
	"maps"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
)

// Aggregate is an aggregate type without its type parameters, as an import needs it.
type Aggregate interface {
	// NewEncoder returns a function for the events of one stream, which it takes in order. The function checks payload
	// as a command would, and sets the EventData and the PartitionKey of e, which must have its short Stream and Version.
	NewEncoder() func(e *eventstore.RecordedEvent, payload any) error
	// Decode returns the payload of e in the form of this release.
	Decode(e eventstore.RecordedEvent) (any, error)
	// Closes reports whether events with this type name close their stream.
	Closes(eventType string) bool
	// StartsPeriod reports whether events with this type name start a period.
	StartsPeriod(eventType string) bool
}

// Aggregates holds the aggregate types of the repositories on an App's store, including those that the App has not
// registered. It keeps one for each category, because a program may make a repository for each request. The zero value is
// ready, and safe for concurrent use.
type Aggregates struct {
	mu     sync.Mutex
	types  map[string]Aggregate
	pinned []string
}

// Add sets the type of a category, unless that is pinned. It does nothing if all is nil.
func (all *Aggregates) Add(category string, added Aggregate) {
	if all == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.types == nil {
		all.types = map[string]Aggregate{}
	}
	if !slices.Contains(all.pinned, category) {
		all.types[category] = added
	}
}

// Pin keeps the current type of a category.
func (all *Aggregates) Pin(category string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.pinned = append(all.pinned, category)
}

// ByCategory returns the current types.
func (all *Aggregates) ByCategory() map[string]Aggregate {
	all.mu.Lock()
	defer all.mu.Unlock()
	return maps.Clone(all.types)
}
