package wiring

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// Validate returns the mistakes of single registrations, and those that show only when all are known.
func (w *Program) Validate() error {
	return errors.Join(errors.Join(w.Mistakes...), protocol.ValidateRoutes(w.Routes), w.checkRoutes(), w.checkEventTopic(),
		w.checkProjectionTopics(), w.checkEventNames())
}

// checkEventTopic refuses a subscription that would hide events from projections and sagas.
func (w *Program) checkEventTopic() error {
	if w.EventTopic == nil {
		return nil
	}
	topic := w.EventTopic.Config.Topic
	if slices.ContainsFunc(w.Routes, func(r eventstore.Route) bool {
		allTypes := len(r.Types)+len(r.Patterns) == 0 || slices.Contains(r.Patterns, "#")
		return r.Topic == topic && len(r.Categories) == 0 && allTypes && r.Where == nil && r.Map == nil
	}) {
		return nil
	}
	return fmt.Errorf("App.Subscribe: topic %q does not carry every event of this App: call App.Publish for it, "+
		"name the projections that consume only this topic, or use App.Inbox for another service's topic", topic)
}

// CheckBrokers refuses the topics that the relay is sure to publish, but has no broker for. headTopics is
// Config.Relay.HeadTopics.
func (w *Program) CheckBrokers(headTopics []string) error {
	topics := slices.Clone(headTopics)
	if w.CommandTopic != nil {
		topics = append(topics, w.CommandTopic.Config.Topic)
	}
	var errs []error
	for _, topic := range topics {
		if w.LacksBroker(topic) {
			errs = append(errs, fmt.Errorf("the App has several brokers, and none for topic %q: call app.Relay(broker, %[1]q)", topic))
		}
	}
	return errors.Join(errs...)
}

// checkEventNames reports projections and sagas that use another name for an event than its aggregate does. They would
// silently miss that event.
func (w *Program) checkEventNames() error {
	if len(w.Aggregates) == 0 {
		return nil
	}
	var errs []error
	for _, p := range w.Projections() {
		if p.Catalog() != nil {
			errs = append(errs, w.checkCatalog("projection", p.ConsumerRef().Name, p.Catalog())...)
		}
	}
	for _, d := range w.Sagas {
		if IsNil(d) {
			continue // the manager reports nil and invalid definitions
		}
		if parts, err := flow.PartsOf(d); err == nil {
			errs = append(errs, w.checkCatalog("saga", d.Name(), parts.Events)...)
		}
	}
	return errors.Join(errs...)
}

// checkCatalog reports the Go types in events that the aggregates store only under other names.
func (w *Program) checkCatalog(kind, consumer string, events *eventstore.Catalog) (errs []error) {
	for _, name := range events.Types() {
		goType, _ := inner.Of(events).GoType(name)
		var stored []string
		for _, a := range w.Aggregates {
			if other, ok := inner.Of(a.Events).TypeName(goType); ok {
				stored = append(stored, other)
			}
		}
		if len(stored) > 0 && !slices.Contains(stored, name) {
			errs = append(errs, fmt.Errorf("%s %q: Events names %s %q, but its aggregate stores it as %q: use the aggregate's catalog, or another Go type for another event",
				kind, consumer, goType, name, stored[0]))
		}
	}
	return errs
}

func (w *Program) checkRoutes() error {
	var errs []error
	for _, route := range w.Routes {
		errs = append(errs, w.checkRoute(route)...)
	}
	return errors.Join(errs...)
}

// checkRoute reports wildcards outside Route.Patterns. It also reports categories, types and patterns that match no
// event of a registered aggregate.
func (w *Program) checkRoute(route eventstore.Route) (errs []error) {
	var categories, types, storedTypes []string
	for _, a := range w.Aggregates {
		categories = append(categories, a.Category)
		if len(route.Categories) == 0 || slices.Contains(route.Categories, a.Category) {
			types = append(types, a.Events.Types()...)
			storedTypes = append(storedTypes, a.Events.StoredTypes(a.Events.Types()...)...)
		}
	}
	report := func(field, value, problem string) {
		errs = append(errs, fmt.Errorf("App.PublishRoute: topic %q: %s: %q %s", route.Topic, field, value, problem))
	}
	const useWhere = "Route.Where for events without a registered aggregate"
	check := func(field string, names, known []string) {
		for _, name := range names {
			switch {
			case slices.Contains(known, name):
			case hasWildcard(name):
				report(field, name, "is compared literally: use Route.Patterns to match event types, or Route.Where for this exact name")
			case len(known) > 0:
				report(field, name, fmt.Sprintf("is unknown: use one of %q, or %s", known, useWhere))
			}
		}
	}
	check("Categories", route.Categories, categories)
	check("Types", route.Types, types)
	if hasWildcard(route.Topic) && len(route.Categories)+len(route.Types)+len(route.Patterns) == 0 && route.Where == nil {
		report("Topic", route.Topic, `is only a name and would receive every event: select event types with Route.Patterns ("#" for all)`)
	}
	for _, pattern := range route.Patterns {
		single := eventstore.Route{Topic: route.Topic, Patterns: []string{pattern}}
		matches := func(name string) bool { return single.Accepts(eventstore.StreamID{}, eventstore.EventData{Type: name}) }
		if len(types) > 0 && single.Validate() == nil && !slices.ContainsFunc(storedTypes, matches) {
			report("Patterns", pattern, fmt.Sprintf("matches none of %q: use * for one word and # for any number, or %s", types, useWhere))
		}
	}
	return errs
}

func hasWildcard(name string) bool {
	return strings.Contains(name, "*") || slices.Contains(strings.Split(name, "."), "#")
}
