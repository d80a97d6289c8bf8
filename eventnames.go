package daybook

import (
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// checkEventNames reports names in projections, sagas and routes that would silently miss the aggregates' events.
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
	for _, route := range w.routes {
		errs = append(errs, w.checkRoute(route)...)
	}
	return errors.Join(errs...)
}

// checkCatalog reports the Go types that aggregates store only under other names.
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

// checkRoute reports the categories and types of route that select no aggregate's events.
func (w *wiring) checkRoute(route eventstore.Route) (errs []error) {
	var categories, types []string
	for _, a := range w.aggregates {
		categories = append(categories, a.category)
		if len(route.Categories) == 0 || slices.Contains(route.Categories, a.category) {
			types = append(types, a.events.Types()...)
		}
	}
	check := func(field string, names, known []string) {
		for _, name := range names {
			if len(known) > 0 && !slices.Contains(known, name) {
				errs = append(errs, fmt.Errorf("App.PublishRoute: topic %q: %s: %q is unknown: use one of %q, or Route.Where for events without a registered aggregate",
					route.Topic, field, name, known))
			}
		}
	}
	check("Categories", route.Categories, categories)
	check("Types", route.Types, types)
	return errs
}
