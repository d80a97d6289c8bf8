// Package verdict sums up the tags of an append, and builds the errors with which all stores reject one.
package verdict

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// Of returns the tags and conditions of writes. It returns nil if they have no conditions and no event of a tagged type.
func Of(writes []eventstore.Write) (a *tagging.Append) {
	use := func() *tagging.Append {
		if a == nil {
			a = &tagging.Append{}
		}
		return a
	}
	for _, w := range writes {
		if len(w.Conditions) > 0 {
			use().Require(w.Conditions)
		}
		for i := range w.Events {
			if tags := w.Events[i].Tags; tags != nil {
				use().Add(w.Stream.String(), tags)
			}
		}
	}
	return a
}

// Changed returns the conflict for a condition that no longer holds.
func Changed(c tagging.Condition) error {
	return fmt.Errorf("%w: the events with tag %q have changed since they were read", eventstore.ErrConflict, c.Name)
}

// Taken returns the refusal of a claim on a value that the stream holder has.
func Taken(c tagging.Claimed, holder string) error {
	taken := &eventstore.TakenError{Key: c.Name}
	if c.Subject == "" {
		taken.Value = c.Value
	}
	taken.Owner, _ = eventstore.ParseStreamID(holder) // it was validated before it was stored
	return taken
}
