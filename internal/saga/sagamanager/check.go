package sagamanager

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga"
)

// groupByName returns the names of the valid definitions in their given order, and the versions of each, oldest first.
func groupByName(errs *service.ConfigErrors, definitions []saga.Definition) (names []string, versions map[string][]flow.Parts) {
	versions = map[string][]flow.Parts{}
	for i, d := range definitions {
		if d == nil {
			errs.Addf("definition %d is nil: pass the result of Define, After or NewReactor", i+1)
			continue
		}
		parts, err := flow.PartsOf(d)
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

const callsOutRemedy = "register it with daybook.Command or daybook.Transaction if its handler only appends; otherwise pass bus.CallsOut() " +
	"to daybook.Handle, and let the handler refuse with bus.Refuse if it has had no effect, and with bus.Permanent if it may have had one"

// versionCheck finds the mistakes of one version of a saga that show only beside other versions and the handlers.
type versionCheck struct {
	flow.Parts
	saga string
	errs []error
}

// addError records a [*saga.DefinitionError]. The reason is a format string for args.
func (c *versionCheck) addError(step, remedy, reason string, args ...any) {
	if c.PathOf != nil && step != "" {
		step = c.PathOf(step)
	}
	c.errs = append(c.errs, &saga.DefinitionError{Saga: c.saga, Version: c.Version(), Step: step, Reason: fmt.Sprintf(reason, args...), Remedy: remedy})
}

// checkVersions checks that the versions of a saga can run together, and that the sender knows their commands.
func checkVersions(errs *service.ConfigErrors, name string, versions []flow.Parts, sender Sender) {
	for n, v := range versions {
		c := versionCheck{Parts: v, saga: name}
		switch previous := versions[max(n-1, 0)]; {
		case n == 0:
		case previous.Reactor != nil || v.Reactor != nil || previous.Version() == v.Version():
			c.addError("", "change the name or version of one of them", "another definition has the same name and version")
		case previous.Machine.Kind() != v.Machine.Kind():
			c.addError("", "give one of them another name: a new version may change the state type, but not the kind",
				"its kind is %q, but the kind of version %d is %q", v.Machine.Kind(), previous.Version(), previous.Machine.Kind())
		}
		if sender, ok := sender.(flow.CommandChecker); ok {
			for _, s := range v.Sends {
				if sender.Knows(s.Payload) != nil {
					c.addError(s.Step, "register one first with daybook.Command or bus.Handle", "field %s sends %s, which has no handler", s.Field, s.Payload)
				}
			}
		}
		if v.Machine != nil {
			c.checkEffects(sender.Undeclared())
		}
		for _, s := range v.Sends {
			if s.Result != nil {
				c.checkDeclaredResult(s, sender.ResultOf(s.Payload))
			}
		}
		errs.Add(errors.Join(c.errs...))
	}
}

// checkEffects refuses a process or flow that can send a command whose handler may have undeclared effects. A flow does
// not declare its commands, so it can send any. A reactor and a delayed command undo nothing, and may send all commands.
func (c *versionCheck) checkEffects(undeclared map[reflect.Type]string) {
	switch c.Machine.Kind() {
	case "process":
		for _, s := range c.Sends {
			if name, ok := undeclared[s.Payload]; ok {
				c.addError(s.Step, callsOutRemedy, "field %s sends the command %q, whose type does not declare that its handler calls out", s.Field, name)
			}
		}
	case "flow":
		for _, name := range slices.Sorted(maps.Values(undeclared)) {
			c.addError("", callsOutRemedy, "a flow can send any command, and the type of %q does not declare that its handler calls out", name)
		}
	}
}

func (c *versionCheck) checkDeclaredResult(s flow.Send, declared reflect.Type) {
	switch declared {
	case s.Result:
	case nil:
		c.addError(s.Step, "declare it with aggregate.Returns or daybook.Transaction, or use saga.Call to reach another service",
			"field %s: Then takes a %s, but %s declares no result", s.Field, s.Result, s.Payload)
	default:
		c.addError(s.Step, fmt.Sprintf("let the function take a %s", declared),
			"field %s: Then takes a %s, but the result of %s is a %s", s.Field, s.Result, s.Payload, declared)
	}
}
