package daybook

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// checkEventNames reports projections and sagas that use another name for an event than its aggregate does. They would
// silently miss that event.
func (w *wiring) checkEventNames() error {
	if len(w.aggregates) == 0 {
		return nil
	}
	var errs []error
	for _, p := range w.projections() {
		if p.Catalog() != nil {
			errs = append(errs, w.checkCatalog("projection", p.ConsumerRef().Name, p.Catalog())...)
		}
	}
	for _, d := range w.sagas {
		if isNil(d) {
			continue // the manager reports nil and invalid definitions
		}
		if parts, err := d.Parts(); err == nil {
			errs = append(errs, w.checkCatalog("saga", d.Name(), parts.Events)...)
		}
	}
	return errors.Join(errs...)
}

// checkCatalog reports the Go types in events that the aggregates store only under other names.
func (w *wiring) checkCatalog(kind, consumer string, events *eventstore.Catalog) (errs []error) {
	for _, name := range events.Types() {
		goType, _ := events.GoType(name)
		var stored []string
		for _, a := range w.aggregates {
			if other, ok := a.events.TypeName(goType); ok {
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

func (w *wiring) checkRoutes() error {
	var errs []error
	for _, route := range w.routes {
		errs = append(errs, w.checkRoute(route)...)
	}
	return errors.Join(errs...)
}

// checkRoute reports wildcards outside Route.Patterns. It also reports categories, types and patterns that match no
// event of a registered aggregate.
func (w *wiring) checkRoute(route eventstore.Route) (errs []error) {
	var categories, types, storedTypes []string
	for _, a := range w.aggregates {
		categories = append(categories, a.category)
		if len(route.Categories) == 0 || slices.Contains(route.Categories, a.category) {
			types = append(types, a.events.Types()...)
			storedTypes = append(storedTypes, a.events.StoredTypes(a.events.Types()...)...)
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
