package shapecheck

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Stored names of scopes. A category follows aggregateScope.
const (
	aggregateScope = "aggregate "
	commandScope   = "commands"
)

// Scope is a part of the store together with the types that read it. Each scope has its own record, so applications
// that share a store do not affect each other.
type Scope struct {
	shape.Scope

	category    string // of an aggregate
	saga        string
	sagaVersion int
}

// Aggregate is the scope of the events in a stream category. The types must read all of them in full.
func Aggregate(category string, types upcast.Types) Scope {
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.Event, Types: types}, Name: aggregateScope + category}, category: category}
}

// Consumer is the scope of a reader of events in any category. It omits the types that one of aggregates checks.
func Consumer(name string, all upcast.Types, aggregates []Scope) Scope {
	types := maps.Clone(all)
	maps.DeleteFunc(types, func(stored string, t *upcast.Type) bool {
		return t.Chain == nil || slices.ContainsFunc(aggregates, func(a Scope) bool {
			own := a.Types[stored]
			return own != nil && own.Chain != nil && own.Chain.GoType() == t.Chain.GoType() && own.Chain.Fingerprint() == t.Chain.Fingerprint()
		})
	})
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.Event, Types: types}, Name: name, Partial: true}}
}

// State is the scope of the unfinished instances of one version of a saga.
func State(saga string, version int, chain *upcast.Chain) Scope {
	name := fmt.Sprintf("%s v%d", saga, version)
	types := upcast.Types{name: {Name: name, Chain: chain}}
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.State, Types: types}, Name: "saga state " + name}, saga: saga, sagaVersion: version}
}

// Commands is the scope of the stored commands that may still run. All applications share its record.
func Commands(chains map[string]*upcast.Chain) Scope {
	types := upcast.Types{}
	for name, chain := range chains {
		types[name] = &upcast.Type{Name: name, Chain: chain}
	}
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.Command, Types: types}, Name: commandScope}}
}

func (s Scope) typeNames() []string { return slices.Sorted(maps.Keys(s.Types)) }

// fingerprint identifies how the code reads the scope and which fields it encrypts.
func (s Scope) fingerprint(entries []shape.Entry, ignore []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %q %q", encode(entries), s.Readers(), ignore, s.withPersonal(nil)))
	return fmt.Sprintf("%x", sum[:12])
}

// changesTo returns the incompatible changes to recorded shapes. Only an aggregate must know every type name. In other
// scopes, a missing type may belong to another application or may no longer be needed.
func (s Scope) changesTo(recorded ...shape.Entry) []shape.Problem {
	return slices.DeleteFunc(s.Compare(recorded...), func(p shape.Problem) bool {
		return p.Change == shape.Removed && s.category == "" && !p.Renamed
	})
}

// confirm returns the problems that affect stored data. suspected lists the changes to the declared shapes, which may
// never have been stored.
func (s Scope) confirm(r *record, survey *shape.Survey, suspected []shape.Problem) (problems []shape.Problem) {
	found := shape.Merge(s.Compare(r.Stored...), survey.Problems()...)
	found = slices.DeleteFunc(found, func(p shape.Problem) bool { return p.Unsure })
	// Payloads do not show the Go type that wrote them, and opaque ones do not show their fields.
	for _, e := range r.Declared {
		if saw, opaque := survey.Saw(e); saw {
			for _, p := range s.Compare(e) {
				if !p.Unsure && (opaque || p.Change == shape.Retyped && survey.Filled(p.Name, p.Field())) {
					found = shape.Merge(found, p)
				}
			}
		}
	}
	// A consumer may stop reading a field, but not replace it with one that no payload has.
	misnamed := func(p shape.Problem) bool {
		return slices.ContainsFunc(p.Candidates, func(field string) bool { return !survey.Filled(p.Name, field) })
	}
	for _, p := range suspected { // these have more precise messages than the survey's problems
		if slices.ContainsFunc(found, p.Same) && (!s.Partial || p.Change != shape.Dropped || misnamed(p)) {
			problems = append(problems, p)
		}
	}
	for _, p := range found {
		// A new consumer has no earlier declaration to compare with, and imported events were not written from a
		// declaration.
		renamed := p.Change == shape.Dropped && p.Renamed && (r.imported || !hasName(r.Declared, p.Name)) && misnamed(p)
		if !slices.ContainsFunc(suspected, p.Same) && (!s.Partial || renamed || p.Change == shape.Retyped) {
			problems = append(problems, p)
		}
	}
	return problems
}
