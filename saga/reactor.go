package saga

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// NewReactor defines a stateless saga that sends commands in reaction to events, once per event. This is also known as
// choreography. If you need to wait for an outcome or to compensate, use a [Process].
//
// A command that is refused or finally fails becomes a dead letter. If refusals are normal, use [Trigger.IgnoreRefusals].
//
// A reactor has no versions. If you add an event type to it, deploy the change to every process before any event of
// that type is appended.
func NewReactor(name string, events *eventstore.Catalog, when ...Trigger) Definition {
	c := &validator{saga: name, version: 1, catalog: events}
	c.checkCommon()
	if len(when) == 0 {
		c.addError("", "pass When or WhenEach", "the reactor has no triggers")
	}
	m := &reactorMachine{reader: reader{name: name, version: 1, catalog: events}, when: map[string][]Trigger{}}
	for n, t := range when {
		c.checkTrigger("when", t)
		if eventType, ok := m.typeName(t.event); ok {
			m.when[eventType] = append(m.when[eventType], t)
			c.askOfRefusals(n, t, eventType)
		}
	}
	m.types = slices.Sorted(maps.Keys(m.when))
	holds := slices.ContainsFunc(when, func(t Trigger) bool { return t.refusals != ignoreRefusals })
	return c.definition(flow.Parts{Reactor: m, StartTypes: m.types, IgnoresRefusals: !holds}, m.diagram)
}

type reactorMachine struct {
	reader
	when     map[string][]Trigger
	callType string // set instead of when by CallOn
}

func (m *reactorMachine) Commands(ctx context.Context, prep flow.Preparer, part flow.EventPart) ([]flow.Command, error) {
	e := part.Event
	var commands []flow.Command
	var prepareErr error
	send := func(to string, command any) {
		if prepareErr != nil {
			return
		}
		prepared, err := prep.Prepare(ctx, to, command)
		if err != nil {
			prepareErr = fmt.Errorf("saga: reactor %q: prepare %T: %w", m.name, command, err)
			return
		}
		prepared.ID, prepared.Direction = flow.ReactorCommandID(m.name, flow.Trigger(e), len(commands)), flow.Do
		prepared.Intent = len(commands) + 1
		commands = append(commands, prepared)
	}
	if m.callType != "" && e.Type == m.types[0] {
		request, err := m.callRequest(part)
		if err != nil {
			return nil, fmt.Errorf("saga: reactor %q: encode event %s: %w", m.name, e.ID, err)
		}
		send("", request)
	}
	for _, t := range m.when[e.Type] {
		first := len(commands)
		if err := t.build(part.Payload, e, send); err != nil {
			return nil, err
		}
		for n := first; n < len(commands) && t.refusals == ignoreRefusals; n++ {
			commands[n].Step = flow.RefusableStep
		}
	}
	return commands, prepareErr
}
