// Package names compares the names in a store with those that an application registers, to detect renames and
// leftovers.
//
// Several applications can share a store, so a name that one of them lacks is not necessarily a fault. A ledger, which
// is a row of the table shapes, records the application of each name. Releases that have a name in common belong to one
// application. An application may consist of several programs, which are identified by their main packages.
package names

import (
	"encoding/json"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
)

// Kind is a kind of stored name. Its text is stored, and is part of the codes of findings.
type Kind string

// The kinds of names.
const (
	Aggregate  Kind = "aggregate"
	Command    Kind = "command"
	Projection Kind = "projection"
	Saga       Kind = "saga"
	Inbox      Kind = "inbox"
	Job        Kind = "job"
	Topic      Kind = "topic"
	Group      Kind = "group"
)

// Name is a stored name.
type Name struct {
	Kind Kind
	Name string
}

func (n Name) key() string { return string(n.Kind) + " " + n.Name }

// identifiesApplication is false for the names that unrelated applications often share.
func (n Name) identifiesApplication() bool { return n.Kind != Topic && n.Kind != Group }

// Claim is a name that the code registers.
type Claim struct {
	Name
	// Types holds the events of an aggregate, or the type of a command.
	Types shape.Set
	// Triggers are the inputs that make the code run: the event types of a handler projection, the topic of an inbox,
	// or the [Schedule] of a job.
	Triggers []string
}

// Schedule returns the trigger of a job.
func Schedule(cron, zone string) string { return cron + " " + zone }

// likeness grades the evidence that a new name replaces a stored one.
type likeness int

const (
	unlike  likeness = iota
	similar          // some events or triggers match
	same
)

// resembles compares a claim with a stored name of its kind. Installing a saga has its own check for renames.
func (c Claim) resembles(old *storedName) likeness {
	switch c.Kind {
	case Aggregate:
		return c.resemblesEvents(old.shapes)
	case Command:
		for _, e := range c.Types.Entries() {
			if slices.ContainsFunc(old.shapes, func(o shape.Entry) bool { return o.GoType == e.GoType || sameFields(o, e) }) {
				return same
			}
		}
		return unlike
	}
	shared := func(trigger string) bool { return slices.Contains(c.Triggers, trigger) }
	switch {
	case !slices.ContainsFunc(old.triggers, shared):
		return unlike
	case every(old.triggers, shared):
		return same
	}
	return similar
}

// resemblesEvents recognizes the same events by their stored names or by their Go types.
func (c Claim) resemblesEvents(stored []shape.Entry) likeness {
	if len(stored) == 0 {
		return unlike
	}
	current := c.Types.Entries()
	reads := func(old shape.Entry) bool {
		if i := slices.IndexFunc(current, func(e shape.Entry) bool { return e.GoType == old.GoType }); i >= 0 && c.Types.Types[old.Name] == nil {
			old.Name = current[i].Name
		}
		return len(c.Types.Compare(old)) == 0
	}
	known := func(old shape.Entry) bool {
		return c.Types.Types[old.Name] != nil || slices.ContainsFunc(current, func(e shape.Entry) bool { return sameFields(old, e) })
	}
	switch {
	case every(stored, reads):
		return same
	case slices.ContainsFunc(stored, known) && every(stored, func(old shape.Entry) bool { return known(old) || !hasFields(old) }):
		return similar
	}
	return unlike
}

func hasFields(e shape.Entry) bool { return e.Shape != nil && len(e.Shape.Fields) > 0 }

func sameFields(a, b shape.Entry) bool {
	left, _ := json.Marshal(a.Shape) // shapes always encode
	right, _ := json.Marshal(b.Shape)
	return hasFields(a) && slices.Equal(left, right)
}

func every[T any](all []T, is func(T) bool) bool {
	return !slices.ContainsFunc(all, func(v T) bool { return !is(v) })
}
