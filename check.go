package daybook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// seal ends registration and returns all mistakes that can be detected without a database.
func (a *App) seal() error {
	a.mu.Lock()
	a.sealed = true
	a.mu.Unlock()
	if a.pool == nil {
		return errors.New("daybook: the pool is nil: pass the result of pgxpool.New to daybook.New")
	}
	w := &a.wiring
	_, workersErr := a.newWorkers(sources{
		log:    func() projection.Source { return unopenedLog{} },
		outbox: func() outbox.Rows { return unopenedOutbox{schema: a.cfg.Schema} },
	})
	_, lettersErr := deadletter.New(a.pool, a.cfg.DeadLetters)
	inlineErr := catch(func() error { projection.Inline(w.inline...); return nil })
	return listMistakes(a.cfg.validate(), pgsql.CheckSchema(a.cfg.Schema), errors.Join(w.mistakes...),
		eventstore.ValidateRoutes(w.routes), w.checkRoutes(), w.checkEventTopic(), w.checkEventNames(),
		a.checkPersonal(), a.tags(a.pool).Validate(), inlineErr, workersErr, lettersErr)
}

// unopenedLog and unopenedOutbox let constructors validate their arguments before there is a store. They are never read.
type (
	unopenedLog    struct{ projection.Source }
	unopenedOutbox struct {
		outbox.Rows
		schema string
	}
)

func (o unopenedOutbox) Schema() string { return o.schema }
func (unopenedOutbox) Partitions() int  { return 1 }

// checkEventTopic refuses a subscription that would hide events from projections and sagas.
func (w *wiring) checkEventTopic() error {
	if w.eventTopic == nil {
		return nil
	}
	topic := w.eventTopic.cfg.Topic
	if slices.ContainsFunc(w.routes, func(r eventstore.Route) bool {
		allTypes := len(r.Types)+len(r.Patterns) == 0 || slices.Contains(r.Patterns, "#")
		return r.Topic == topic && len(r.Categories) == 0 && allTypes && r.Where == nil && r.Map == nil
	}) {
		return nil
	}
	return fmt.Errorf("App.Subscribe: topic %q does not carry every event of this App: call App.Publish for it, or use App.Inbox for another service's topic", topic)
}

// checkInstalled reports the projections and sagas that Migrate has not installed. It applies to every role: a saga that
// starts from now would miss the events appended before its installation.
func (a *App) checkInstalled(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	errs := []error{projection.Check(ctx, pool, a.wiring.projections()...), a.tags(pool).CheckInstalled(ctx)}
	status, err := store.Status(ctx)
	if err != nil {
		return err
	}
	for _, d := range a.wiring.sagas {
		if !slices.ContainsFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Consumer == saga.ReplyTopic(d.Name()) }) {
			errs = append(errs, fmt.Errorf("saga %q is not installed: call App.Migrate first", d.Name()))
		}
	}
	return listMistakes(errs...)
}

// appendFindings reports a relay or inline projection that is installed but not registered. Both get their input during
// an append, so they can never catch up on this App's events. They do not prevent the start, because they may be
// retired, or belong to a newer release or another application.
func (a *App) appendFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	consumers, err := registry.FedByAppends(ctx, pool, a.cfg.Schema)
	for _, c := range consumers {
		sameName := func(p projection.Definition) bool { return p.ConsumerRef().Name == c.Name }
		switch {
		case c.Kind == registry.Relay && !a.wiring.publishes:
			found = append(found, Finding{
				Code: "events-not-published", AfterRollback: true,
				Cause:  "the store has a relay, but this App's events will never be published",
				Remedy: "call App.Publish, or run `daybook retire outbox-relay` if no topic is needed any more",
			})
		case c.Kind == registry.Inline && !slices.ContainsFunc(a.wiring.projections(), sameName):
			found = append(found, Finding{
				Code: "inline-projection-unregistered", Subject: c.Name, AfterRollback: true,
				Cause:  fmt.Sprintf("the installed inline projection %q will miss this App's events", c.Name),
				Remedy: "pass it to App.Project in every process that appends",
			})
		}
	}
	return found, err
}

// explainDenied adds the remedy to an error about missing database privileges.
func explainDenied(err error) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%w: migrate as the schema's owner, and give the service's role the privileges from `daybook grants`", err)
	}
	return err
}

// mistakes prints joined errors as a list.
type mistakes struct{ joined error }

func listMistakes(errs ...error) error {
	if joined := errors.Join(errs...); joined != nil {
		return mistakes{joined}
	}
	return nil
}

func (m mistakes) Error() string {
	return strings.ReplaceAll("daybook: cannot start:\n"+m.joined.Error(), "\n", "\n  - ")
}

func (m mistakes) Unwrap() error { return m.joined }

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
