// Package names compares the names in a store with those that an application registers. It detects names that were
// renamed, and names that no code uses any more. A name that the code registers is called a claim.
//
// Several applications can share a store, so a stored name that one application does not register is not necessarily a
// mistake. The ledger, which is a row of the shapes table, records which application has registered each name. Two
// releases belong to the same application if they have a name in common. An application may consist of several
// programs, which are identified by their main packages.
package names

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/shape"
)

// Kind is a kind of stored name. Its text is stored, and is part of the codes of findings.
type Kind string

// The kinds of names.
const (
	Aggregate  Kind = "aggregate"
	Command    Kind = "command"
	Projection Kind = "projection"
	Mirror     Kind = "mirror"
	Saga       Kind = "saga"
	Inbox      Kind = "inbox"
	Job        Kind = "job"
	Topic      Kind = "topic"
	Group      Kind = "group"
)

// Name identifies an aggregate, command, projection or other component by the name under which it is stored.
type Name struct {
	Kind Kind
	Name string
}

func (n Name) key() string { return string(n.Kind) + " " + n.Name }

func nameOf(key string) Name {
	kind, name, _ := strings.Cut(key, " ")
	return Name{Kind(kind), name}
}

// identifiesApplication reports whether two releases that register n belong to the same application. It is false for
// topics and consumer groups, which unrelated applications often share.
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

// Schedule returns the element of [Claim.Triggers] for a job with the given cron expression and time zone.
func Schedule(cron, zone string) string { return cron + " " + zone }

// likeness says how closely a new name's types or triggers match those of a stored name. A close match suggests a
// rename.
type likeness int

const (
	unlike  likeness = iota
	similar          // some events or triggers match
	same
)

// resembles reports how closely c matches a stored name of the same kind. Sagas never match, because renamed sagas are
// detected when they are installed.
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

// resemblesEvents reports how closely the event types of c match the stored ones. It pairs events by stored name or by
// Go type.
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
