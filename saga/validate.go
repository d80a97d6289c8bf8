package saga

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// validator collects the errors in a definition, and the command types that it declares.
type validator struct {
	saga    string
	version int
	catalog *eventstore.Catalog
	errs    []error
	sends   []flow.Send
	asked   []flow.Question
	within  string // the path of the child whose steps are being checked
}

// addError records a [*DefinitionError]. The reason is a format string for args.
func (c *validator) addError(step, remedy, reason string, args ...any) {
	c.errs = append(c.errs, &DefinitionError{
		Saga: c.saga, Version: c.version, Step: c.pathOf(step), Reason: fmt.Sprintf(reason, args...), Remedy: remedy,
	})
}

// pathOf returns the path of a step of the list that is being checked, or for "" that of the list.
func (c *validator) pathOf(step string) string {
	if c.within == "" || step == "" {
		return c.within + step
	}
	return c.within + pathSeparator + step
}

// definition completes parts and attaches the collected errors.
func (c *validator) definition(parts flow.Parts, diagram func() string) *definition {
	parts.Events, parts.Sends = c.catalog, c.sends
	parts.StartTypes = parts.StoredTypes(parts.StartTypes)
	if m, ok := parts.Machine.(routeCollector); ok {
		m.collectRoutes()
		parts.Routing = m.routing()
		c.asked = append(c.asked, m.startQuestions()...)
		c.asked = append(c.asked, earlierQuestions(parts.Routing)...)
		if len(c.errs) == 0 {
			parts.Outline = m.outline(m.outlineSteps())
		}
	}
	if process, ok := parts.Machine.(*processMachine); ok {
		parts.PathOf = process.pathOf
	}
	parts.Questions = c.asked
	return &definition{name: c.saga, version: c.version, Parts: parts, Err: errors.Join(c.errs...), diagram: diagram}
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
	if _, ok := inner.Of(c.catalog).TypeName(t); !ok {
		c.addError(step, "add it to the catalog with eventstore.TypeOf", "field %s: event type %s is not in Events", field, t)
		return false
	}
	return true
}

func (c *validator) checkKey(step, field string, t reflect.Type, key *untypedKey) {
	if key != nil && key.of == nil {
		c.addError(step, "pass a function to KeyOf", "field %s: the key of %s has no function", field, t)
	}
	if key != nil && key.earlier != 0 && key.earlier.treatment() == flow.EarlierHeld {
		c.addError(step, "use saga.CountEarlier or saga.IgnoreEarlier", "field %s: the key of %s has Earlier(%d)", field, t, key.earlier)
	}
	if key != nil && key.namesItem && step == "" {
		c.addError(step, "use saga.KeyOf", "field %s: ItemKeyOf names an item, but %s concerns a whole instance", field, t)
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
	// The codec checks the whole type before it encodes a value. With a nil value, only the type can cause an error.
	nilable := t
	if !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		nilable = reflect.PointerTo(t)
	}
	if _, err := eventstore.Msgpack.Marshal(reflect.New(nilable).Interface()); err != nil {
		c.addError(step, "change the field's type, or store an ID instead", "%s %s cannot be stored: %v", role, t, err)
		return
	}
	if err := personal.Check(eventstore.Msgpack, t); err != nil {
		c.addError(step, "correct its privacy tags", "%s %s: %v", role, t, err)
	}
	for _, field := range roundtrip.Excluded(t, "msgpack", roundtrip.WriteMsgpack) {
		c.addError(step, "give it a name in the tag, or remove it from "+role, "%s would lose field %s, whose tag is `msgpack:\"-\"`", role, field)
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
	switch {
	case command.kind == "" || field == "Do" || field == "Send":
	case command.child != nil:
		c.addError(step, "use saga.Send or saga.Call", "field %s: Child can only be the Do of a step", field)
	default:
		c.addError(step, "use saga.Send or saga.Call", "field %s: Wait and Until can only be the Do of a step", field)
	}
	if command.perItem && step == "" {
		c.addError(step, "use saga.Send", "field %s: SendEach needs a step with Each", field)
	}
	if command.call != nil {
		c.checkCall(step, field, command.call)
	}
	var result reflect.Type
	if command.then != nil {
		checkThen(c, step, field, command)
		result = command.then.result
	}
	if command.payload == nil {
		return
	}
	if command.build == nil {
		c.addError(step, "pass a function to Send", "field %s: Send has no function", field)
	}
	c.sends = append(c.sends, flow.Send{Step: step, Field: field, Payload: command.payload, Result: result})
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
