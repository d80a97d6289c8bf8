package flow

import "github.com/daybook-go/daybook/eventstore"

// StreamWatcher is a [Machine] that reacts to some event types only if its own commands cause them. Such an event in the
// stream that started an instance is probably meant for that instance, whatever caused it. The runtime therefore passes
// it to React, with neither Origin nor ByKey, and the machine reports it in Effects.Unmatched.
type StreamWatcher interface {
	// Watches reports whether events of a type reach an instance only by their cause.
	Watches(eventType string) bool
	// StartedIn reports whether e is in the stream of the instance's start event.
	StartedIn(i *Instance, e *eventstore.RecordedEvent) bool
	// KeyedStartTypes returns the start events whose instance key is not their stream's ID.
	KeyedStartTypes() []string
}

// Canceller is a [Machine] whose instances are cancelled by events.
type Canceller interface {
	// Cancels reports whether events of a type ask to cancel the instance of their key.
	Cancels(eventType string) bool
}
