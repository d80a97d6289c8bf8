package saga

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/roundtrip"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// validator collects the errors in a definition, and the command types that it declares.
type validator struct {
	saga    string
	version int
	catalog *eventstore.Catalog
	errs    []error
	sends   []flow.Send
}

// addError records a [*DefinitionError]. The reason is a format string for args.
func (c *validator) addError(step, remedy, reason string, args ...any) {
	c.errs = append(c.errs, &DefinitionError{
		Saga: c.saga, Version: c.version, Step: step, Reason: fmt.Sprintf(reason, args...), Remedy: remedy,
	})
}

// definition completes parts and attaches the collected errors.
func (c *validator) definition(parts flow.Parts, diagram func() string) *definition {
	parts.Events, parts.Sends = c.catalog, c.sends
	parts.StartTypes = parts.StoredTypes(parts.StartTypes)
	return &definition{name: c.saga, version: c.version, parts: parts, err: errors.Join(c.errs...), diagram: diagram}
}

// checkCommon checks the name, version and catalog, which every definition has.
func (c *validator) checkCommon() {
	switch _, replies := registry.SagaOf(registry.SagaConsumer(c.saga)); {
	case !flow.NamePattern.MatchString(c.saga):
		c.addError("", "use 1 to 40 lowercase letters, digits and dashes, starting with a letter", "field Name: %q is invalid", c.saga)
	case replies:
		c.addError("", "use another suffix", "field Name: %q ends in \"-replies\", which is reserved for the reply consumers of sagas", c.saga)
	}
	if c.version < 1 || c.version > 1_000_000 {
		c.addError("", "use a number from 1 to 1000000", "field Version: %d is out of range", c.version)
	}
	if c.catalog == nil {
		c.addError("", "set it to the catalog of the saga's event types", "field Events is nil")
	}
}

// checkEvent reports whether an event type is in the catalog, and records an error if it is not.
func (c *validator) checkEvent(step, field string, t reflect.Type) bool {
	if t == nil {
		c.addError(step, "create it with a function of package saga", "field %s has a zero value", field)
		return false
	}
	if c.catalog == nil {
		return false
	}
	if _, ok := c.catalog.TypeName(t); !ok {
		c.addError(step, "add it to the catalog with eventstore.TypeOf", "field %s: event type %s is not in Events", field, t)
		return false
	}
	return true
}

func (c *validator) checkKey(step, field string, t reflect.Type, key *untypedKey) {
	if key != nil && key.of == nil {
		c.addError(step, "pass a function to KeyOf", "field %s: the key of %s has no function", field, t)
	}
}

func checkStart[S any](c *validator, start Start[S]) {
	if len(start.on) == 0 {
		c.addError("", "set it to StartOn or StartOnKey", "field Start is empty")
	}
	seen := map[reflect.Type]bool{}
	for _, on := range start.on {
		if !c.checkEvent("", "Start", on.event) {
			continue
		}
		if on.begin == nil {
			c.addError("", "pass a function that returns the initial state", "field Start: %s has no function", on.event)
		}
		c.checkKey("", "Start", on.event, on.key)
		if seen[on.event] {
			c.addError("", "remove one", "field Start: %s is listed twice", on.event)
		}
		seen[on.event] = true
	}
}

// checkState rejects a state type that cannot be stored completely.
func checkState[S any](c *validator) {
	t := reflect.TypeFor[S]()
	if t.Kind() != reflect.Struct {
		c.addError("", "declare a struct", "the state %s is not a struct", t)
		return
	}
	c.checkStorable("", "the state", t)
}

// checkStorable rejects a type that cannot be stored completely. role is "the state" or "the result".
func (c *validator) checkStorable(step, role string, t reflect.Type) {
	// The codec checks the whole type before it encodes a value. With a nil pointer, only the type can cause an error.
	if _, err := eventstore.Msgpack.Marshal(reflect.New(reflect.PointerTo(t)).Interface()); err != nil {
		c.addError(step, "change the field's type, or store an ID instead", "%s %s cannot be stored: %v", role, t, err)
		return
	}
	if err := personal.Check(eventstore.Msgpack, t); err != nil {
		c.addError(step, "correct its privacy tags", "%s %s: %v", role, t, err)
	}
	// Earlier releases accepted an excluded embedded struct in a state, so App only reports it as a finding.
	for _, field := range roundtrip.Excluded(t, "msgpack", roundtrip.WriteMsgpack) {
		if !field.Embedded || step != "" {
			c.addError(step, "give it a name in the tag, or remove it from "+role, "%s would lose field %s, whose tag is `msgpack:\"-\"`", role, field.Path)
		}
	}
}

// stateChain builds and checks the upcasters of a state. It leaves errors in the type itself to checkState.
func stateChain[S any](c *validator, steps []eventstore.TypeOption) *upcast.Chain {
	chain, err := stored.NewChain(reflect.TypeFor[S](), eventstore.Msgpack, steps)
	if err != nil && (len(steps) > 0 || len(c.errs) == 0) {
		c.addError("", "correct the upcasters", "field StateUpcasters: %v", err)
	}
	return chain
}

func checkCommand[S any](c *validator, step, field string, command Command[S]) {
	if command.call != nil {
		c.checkCall(step, field, command.call)
	}
	if command.payload == nil {
		return
	}
	if command.build == nil {
		c.addError(step, "pass a function to Send", "field %s: Send has no function", field)
	}
	c.sends = append(c.sends, flow.Send{Step: step, Field: field, Payload: command.payload})
	if t := command.payload; t.Kind() != reflect.Struct || t.Name() == "" {
		c.addError(step, "declare a struct for the command", "field %s: %s is not a named struct", field, t)
	}
}

func checkRetry(c *validator, step, field string, r Retry) {
	if err := r.policy().ValidateAs(""); err != nil {
		c.addError(step, "correct the retry policy", "field %s: %v", field, err)
	}
	if r.Forever && r.Attempts != 0 {
		c.addError(step, "remove one of them", "field %s has both Attempts and Forever", field)
	}
}

func checkDuration(c *validator, step, field string, d time.Duration) {
	if d < 0 {
		c.addError(step, "use a positive duration, or leave it out", "field %s: %v is negative", field, d)
	}
}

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
		for _, call := range v.Calls {
			if sender, ok := sender.(interface{ HandlesCall(string) bool }); ok && !sender.HandlesCall(call.Type) {
				c.addError(call.Step, "pass the definition to commands.HandleCalls first", "field %s is a call, which has no handler", call.Field)
			}
		}
		errs.Add(errors.Join(c.errs...))
	}
}

// checkProcess finds the errors that could keep a process from reaching a definite end.
func checkProcess[S any](c *validator, p *Process[S]) {
	c.checkCommon()
	checkState[S](c)
	checkStart(c, p.Start)
	checkCommand(c, "", "Completed", p.Completed)
	checkCommand(c, "", "Compensated", p.Compensated)
	checkRetry(c, "", "UndoRetry", p.UndoRetry)
	checkDuration(c, "", "UndoDeadline", p.UndoDeadline)
	if len(p.Steps) == 0 {
		c.addError("", "declare a step", "field Steps is empty")
	}
	pivot := slices.IndexFunc(p.Steps, func(s Step[S]) bool { return s.Pivot })
	if pivot < 0 {
		pivot = len(p.Steps)
	}
	s := stepValidator[S]{validator: c, names: map[string]bool{}, byKey: map[reflect.Type]string{}, pivot: pivot}
	for n := range p.Steps {
		if step := &p.Steps[n]; step.Together != nil {
			s.checkGroup(n, step)
		} else {
			s.checkStep(n, step)
		}
	}
}

type stepValidator[S any] struct {
	*validator
	names map[string]bool
	byKey map[reflect.Type]string // the name of the step that each event type answers by key
	pivot int                     // its index in Process.Steps, or their number if there is none
}

func (c *stepValidator[S]) checkName(step *Step[S]) {
	switch {
	case !stepNamePattern.MatchString(step.Name):
		c.addError(step.Name, "use 1 to 48 lowercase letters, digits and dashes", "field Name: %q is invalid", step.Name)
	case flow.IsFinalStep(step.Name):
		c.addError(step.Name, "use another name", "field Name: %q is reserved for the final command", step.Name)
	case c.names[step.Name]:
		c.addError(step.Name, "give each step a unique name", "field Name: %q is used twice", step.Name)
	}
	c.names[step.Name] = true
}

// checkGroup checks a group of concurrent steps, which is at index n of Process.Steps.
func (c *stepValidator[S]) checkGroup(n int, g *Step[S]) {
	c.checkName(g)
	if len(g.Together) == 0 {
		c.addError(g.Name, "add steps, or leave Together out", "field Together is empty")
	}
	if g.Do.isSet() || g.Send.isSet() || g.Undo.isSet() || g.Succeeded != nil || g.Refused != nil || g.Failed != nil || g.Deadline != 0 ||
		g.Retry != (Retry{}) || g.NothingToUndo != "" || g.OnRefusal != nil {
		c.addError(g.Name, "set the other fields on its members", "a group may set only Name, If and Together")
	}
	if g.Pivot {
		c.addError(g.Name, "make a single step the pivot", "field Pivot: a group does not complete atomically, so it cannot be the pivot")
	}
	for k := range g.Together {
		member := &g.Together[k]
		if member.Pivot {
			c.addError(member.Name, "put the step after the group "+g.Name, "field Pivot: the pivot is inside a group")
		}
		if member.Together != nil {
			c.checkName(member)
			c.addError(member.Name, "move its steps into "+g.Name, "field Together: groups cannot be nested")
			continue
		}
		c.checkStep(n, member)
	}
}

func (c *stepValidator[S]) checkStep(n int, step *Step[S]) {
	c.checkName(step)
	command, field := step.command()
	switch {
	case !command.isSet():
		c.addError(step.Name, "set it with saga.Send, or set Do with saga.Call", "field Send is empty")
	case step.Do.isSet() && step.Send.isSet():
		c.addError(step.Name, "remove one of them", "the step has both Do and Send")
	}
	checkCommand(c.validator, step.Name, field, command)
	checkCommand(c.validator, step.Name, "Undo", step.Undo)
	if command.call != nil && step.Undo.payload != nil {
		c.addError(step.Name, "make Undo a saga.Call, which gets that key in Invocation.Undoes",
			"field %s is a Call and Undo is a Send, whose handler would not get the key that the provider saw", field)
	}
	checkRetry(c.validator, step.Name, "Retry", step.Retry)
	checkDuration(c.validator, step.Name, "Deadline", step.Deadline)
	c.checkAnswers(step)
	c.checkCompensation(n, step)
}

// checkCompensation checks the rules that depend on whether a step comes before or after the pivot.
func (c *stepValidator[S]) checkCompensation(n int, step *Step[S]) {
	declaresUndo := step.Undo.isSet() || step.NothingToUndo != ""
	if n < c.pivot && !declaresUndo {
		c.addError(step.Name, "set Undo, or say in NothingToUndo why none is needed, or make it the Pivot", "the step is before the pivot and has neither Undo nor NothingToUndo")
	}
	if step.Undo.isSet() && step.NothingToUndo != "" {
		c.addError(step.Name, "remove one of them", "the step has both Undo and NothingToUndo")
	}
	if step.Deadline > 0 && !step.Undo.isSet() {
		remedy := "set Undo, or leave Deadline out"
		if step.NothingToUndo != "" {
			remedy = "set Undo in place of NothingToUndo, or leave Deadline out"
		}
		c.addError(step.Name, remedy, "the step has a Deadline and no Undo, but may still succeed after the deadline")
	}
	if n > c.pivot && len(step.Refused) > 0 {
		c.addError(step.Name, "move the step before the pivot, or remove Refused", "the step can be refused after the pivot, where the saga cannot compensate")
	}
	if n < c.pivot && step.Retry.Forever {
		c.addError(step.Name, "set Attempts, or move the step after the pivot", "field Retry: Forever before the pivot: the saga might never end")
	}
	if n > c.pivot && step.Pivot {
		c.addError(step.Name, "keep one pivot", "field Pivot: an earlier step is already the pivot")
	}
}

func (c *stepValidator[S]) checkAnswers(step *Step[S]) {
	seen := map[reflect.Type]bool{}
	for _, list := range answerLists(step) {
		for _, a := range list.answers {
			if !c.checkEvent(step.Name, list.field, a.event) {
				continue
			}
			if a.fold == nil {
				c.addError(step.Name, "pass a function that returns the state", "field %s: %s has no function", list.field, a.event)
			}
			if seen[a.event] {
				c.addError(step.Name, "remove one", "field %s: %s is listed twice among the step's answers", list.field, a.event)
			}
			seen[a.event] = true
			if a.key == nil {
				continue
			}
			c.checkKey(step.Name, list.field, a.event, a.key)
			if other, taken := c.byKey[a.event]; taken && other != step.Name {
				c.addError(step.Name, "use On in one of them, or two different event types", "field %s: %s also answers step %q by key, so it is ambiguous", list.field, a.event, other)
			}
			c.byKey[a.event] = step.Name
		}
	}
	if len(step.Succeeded) == 0 && len(step.Refused)+len(step.Failed) > 0 {
		c.addError(step.Name, "list the success event in Succeeded", "the step has Refused or Failed and no Succeeded, so any executed command would count as a success")
	}
}
