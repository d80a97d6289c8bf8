package shapecheck

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

// Keys of rows in the shapes table. The key of an aggregate is aggregateScope followed by its category, as in
// "aggregate order".
const (
	aggregateScope = "aggregate "
	commandScope   = "commands"
)

// Scope is a set of stored payloads that are checked together, such as the events of one aggregate, and the Go types
// that read them. Each scope has its own row in the shapes table, so applications that share a store do not affect each
// other.
type Scope struct {
	shape.Scope

	category    string // the stream category, if this is the scope of an aggregate
	saga        string
	sagaVersion int
}

// Aggregate returns the scope of the events in a stream category. The types must be able to read every field of every
// event.
func Aggregate(category string, types upcast.Types) Scope {
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.Event, Types: types}, Name: aggregateScope + category}, category: category}
}

// Consumer returns the scope of a consumer, which reads events of any category. It omits the types that one of the
// given aggregate scopes already checks.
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

// State returns the scope of the stored state of a saga version's unfinished instances.
func State(saga string, version int, chain *upcast.Chain) Scope {
	name := fmt.Sprintf("%s v%d", saga, version)
	types := upcast.Types{name: {Name: name, Chain: chain}}
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.State, Types: types}, Name: "saga state " + name}, saga: saga, sagaVersion: version}
}

// Results returns the scope of the results of a saga version's calls, by command type. A result may lose fields.
func Results(saga string, version int, types upcast.Types) Scope {
	name := fmt.Sprintf("call results %s v%d", saga, version)
	return Scope{Scope: shape.Scope{Set: shape.Set{Kind: shape.Result, Types: types}, Name: name, Partial: true}, saga: saga}
}

// Commands returns the scope of the stored commands that may still run. All applications share one row for this scope.
// others has the scopes of the program's sagas.
func Commands(chains map[string]*upcast.Chain, others []Scope) Scope {
	s := shape.Scope{Set: shape.Set{Kind: shape.Command, Types: upcast.Types{}}, Name: commandScope}
	for name, chain := range chains {
		s.Types[name] = &upcast.Type{Name: name, Chain: chain}
		if isState(others, chain) {
			s.Calls = append(s.Calls, name)
		}
	}
	return Scope{Scope: s}
}

func (s Scope) typeNames() []string { return slices.Sorted(maps.Keys(s.Types)) }

// fingerprint returns a hash of the scope's types, their upcasters and personal fields, and the ignored type names. The
// check uses it to recognize a release.
func (s Scope) fingerprint(entries []shape.Entry, ignore []string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %q %q", encode(entries), s.ReadFingerprint(), ignore, s.withPersonal(nil)))
	return fmt.Sprintf("%x", sum[:12])
}

// changesTo returns the incompatible differences between the recorded shapes and the code. A type that the code lacks
// counts only for an aggregate, or if it seems to be renamed. In other scopes, such a type may belong to another
// application or may no longer be needed.
func (s Scope) changesTo(recorded ...shape.Entry) []shape.Problem {
	return slices.DeleteFunc(s.Compare(recorded...), func(p shape.Problem) bool {
		return p.Change == shape.Removed && s.category == "" && !p.Renamed
	})
}

// confirm returns the problems that affect data that is really stored. suspected lists the incompatible changes to the
// shapes that earlier releases declared; those releases may never have stored the affected fields.
func (s Scope) confirm(r *record, survey *shape.Survey, suspected []shape.Problem) (problems []shape.Problem) {
	found := shape.Merge(s.Compare(r.Stored...), survey.Problems()...)
	found = slices.DeleteFunc(found, func(p shape.Problem) bool { return p.Unsure })
	// The survey misses some problems: a payload does not show which Go type wrote it, and an encrypted payload hides
	// its fields. Use the declared shapes to find those.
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
		// A rename normally shows as a change to a declared shape. For a new consumer and for imported events there is
		// no such shape, so the rename is inferred from the payloads.
		renamed := p.Change == shape.Dropped && p.Renamed && (r.imported || !hasName(r.Declared, p.Name)) && misnamed(p)
		if !slices.ContainsFunc(suspected, p.Same) && (!s.Partial || renamed || p.Change == shape.Retyped) {
			problems = append(problems, p)
		}
	}
	return problems
}
