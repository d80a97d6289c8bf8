package saga

import (
	"errors"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// groupByName returns the names of the valid definitions in their given order, and the versions of each, oldest first.
func groupByName(errs *service.ConfigErrors, definitions []Definition) (names []string, versions map[string][]flow.Parts) {
	versions = map[string][]flow.Parts{}
	for i, d := range definitions {
		if d == nil {
			errs.Addf("definition %d is nil: pass the result of Define, After or NewReactor", i+1)
			continue
		}
		parts, err := d.Parts()
		if err != nil {
			errs.Add(err)
			continue
		}
		name := d.Name()
		if versions[name] == nil {
			names = append(names, name)
		}
		versions[name] = append(versions[name], parts)
		slices.SortStableFunc(versions[name], func(a, b flow.Parts) int { return a.Version() - b.Version() })
	}
	return names, versions
}

// checkVersions checks that the versions of a saga can run together, and that the sender knows their commands.
func checkVersions(errs *service.ConfigErrors, name string, versions []flow.Parts, sender Sender) {
	for n, v := range versions {
		c := validator{saga: name, version: v.Version()}
		switch previous := versions[max(n-1, 0)]; {
		case n == 0:
		case previous.Reactor != nil || v.Reactor != nil || previous.Version() == v.Version():
			c.addError("", "change the name or version of one of them", "another definition has the same name and version")
		case previous.Machine.Kind() != v.Machine.Kind():
			c.addError("", "give one of them another name: a new version may change the state type, but not the kind",
				"its kind is %q, but the kind of version %d is %q", v.Machine.Kind(), previous.Version(), previous.Machine.Kind())
		}
		if sender, ok := sender.(interface{ Knows(reflect.Type) error }); ok {
			for _, s := range v.Sends {
				if sender.Knows(s.Payload) != nil {
					c.addError(s.Step, "register one first with daybook.Command or bus.Handle", "field %s sends %s, which has no handler", s.Field, s.Payload)
				}
			}
		}
		errs.Add(errors.Join(c.errs...))
	}
}
