package saga

import "github.com/daybook-go/daybook/eventstore"

// NewReactor defines a stateless saga that sends commands in reaction to events, once per event. This is also known as
// choreography. If you need to wait for an outcome or to compensate, use a [Process].
//
// A reactor has no versions. Before it uses a new event type, deploy it everywhere, and only then append events of that
// type.
func NewReactor(name string, events *eventstore.Catalog, when ...Trigger) Definition {
	return defineReactor(name, events, when)
}
