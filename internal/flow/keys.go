package flow

import (
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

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
	ByKey      bool                 // some events find their instance by a key
	Awaited    []string             // the types that are the success of a Wait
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

// raceWindow is how long before a start event an answer may be recorded, and still be taken for a race with it.
const raceWindow = time.Hour

// Raced reports whether an event was recorded shortly before a start event.
func Raced(earlier, start *eventstore.RecordedEvent) bool {
	return start.RecordedAt.Sub(earlier.RecordedAt) <= raceWindow
}

// Counts reports whether the first run of a key receives an answer that precedes its start event in the log.
//
// The order of two streams is a matter of chance. Within one stream it is not: the aggregate knew the answer when it
// decided on the start, as an account knows its last deposit when it is overdrawn.
func (r Routing) Counts(answer, start *eventstore.RecordedEvent) bool {
	return slices.Contains(r.Awaited, answer.Type) && answer.ShortStream() != start.ShortStream() && Raced(answer, start)
}

// TargetChecker is a [Machine] whose instance key can be the target of a command.
type TargetChecker interface {
	// LacksTarget reports whether an event yields a command, but starts no instance because the target is empty.
	LacksTarget(e *eventstore.RecordedEvent, payload any) bool
}
