package flow

import "github.com/daybook-go/daybook/eventstore"

// KeySource says where the key of a new instance comes from. Its values are stored.
type KeySource string

// The sources of keys.
const (
	KeyFromStream   KeySource = "stream"
	KeyFromTarget   KeySource = "target" // of a delayed command
	KeyFromEvent    KeySource = "event"  // its ID
	KeyFromFunction KeySource = "function"
)

// Routing describes how events find the instances of a [Machine].
type Routing struct {
	KeySources map[string]KeySource // by the type of the start event
	KeepsFirst map[string]bool      // by that type too: an event whose key is taken is ignored, and not held
	ByKey      bool                 // some events find their instance by a key
	Earlier    map[string]Earlier   // by type, for all of those events
	// DatedDeadlines is set if a step has a DeadlineAt. The time of an answer then decides whether it counts.
	DatedDeadlines bool
}

// OnlyEventIDs reports whether the key of every instance is the ID of its start event. No answer can then precede a start.
func (r Routing) OnlyEventIDs() bool {
	for _, source := range r.KeySources {
		if source != KeyFromEvent {
			return false
		}
	}
	return len(r.KeySources) > 0
}

// TargetChecker is a [Machine] whose instance key can be the target of a command.
type TargetChecker interface {
	// LacksTarget reports whether an event yields a command, but starts no instance because the target is empty.
	LacksTarget(e *eventstore.RecordedEvent, payload any) bool
}
