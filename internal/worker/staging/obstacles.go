package staging

import (
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Obstacle is something that turns the local steps of a saga off.
type Obstacle int

// The obstacles. Package speedups has the cause and the remedy of each.
const (
	NoSharedCommits Obstacle = iota
	NoBudget
	ReadsTopic
	PersonalFields
)

// Obstacles returns everything that turns off the local steps of the saga with the given versions.
//
// A saga that reads a topic has no local steps, because the log does not show which messages it has yet to read.
// Nor does a saga with personal fields: it would fetch their keys after the append, while all readers of the log wait.
func Obstacles(versions []flow.Parts, budget time.Duration, sharesCommits, readsTopic bool) (all []Obstacle) {
	if !sharesCommits {
		all = append(all, NoSharedCommits)
	}
	if budget <= 0 {
		all = append(all, NoBudget)
	}
	if readsTopic {
		all = append(all, ReadsTopic)
	}
	if len(PersonalTypes(versions)) > 0 {
		all = append(all, PersonalFields)
	}
	return all
}

// PersonalTypes returns the sorted names of the Go types with personal fields among a saga's states, commands, folded
// results and events.
func PersonalTypes(versions []flow.Parts) (names []string) {
	check := func(t reflect.Type) {
		if personal.Has(t) {
			names = append(names, t.String())
		}
	}
	for _, p := range versions {
		for _, name := range p.Types() {
			if p.Events == nil { // a machine that decodes its events itself
				break
			}
			if t, ok := inner.Of(p.Events).GoType(name); ok {
				check(t)
			}
		}
		if p.State != nil {
			check(p.State.GoType())
		}
		for _, s := range p.Sends {
			check(s.Payload)
			if s.Result != nil {
				check(s.Result)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
