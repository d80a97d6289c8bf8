package preflight

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/projection"
)

const notPublished = "events-not-published"

// appendFindings reports the topics and inline projections that the store has, and this App lacks. Both get their input
// during an append.
func appendFindings(ctx context.Context, in input) (found []Finding, _ error) {
	consumers, err := registry.FedByAppends(ctx, in.Pool, in.Schema)
	if err != nil {
		return nil, err
	}
	relay := slices.IndexFunc(consumers, func(c registry.Fed) bool { return c.Kind == registry.Relay })
	if relay < 0 || !consumers[relay].Retired {
		if found, err = topicFindings(ctx, in); err != nil {
			return nil, err
		}
		if len(found) == 0 && relay >= 0 && !in.Program.Publishes {
			found = append(found, Finding{
				Code: notPublished, AfterRollback: true,
				Cause:  "the store has a relay, but this App's events will never be published",
				Remedy: "call App.Publish, or run `daybook retire outbox-relay` if no topic is needed any more",
			})
		}
	}
	for _, c := range consumers {
		sameName := func(p projection.Definition) bool { return p.ConsumerRef().Name == c.Name }
		if c.Kind == registry.Inline && !c.Retired && !slices.ContainsFunc(in.Program.Projections(), sameName) {
			found = append(found, Finding{
				Code: "inline-projection-unregistered", Subject: c.Name, AfterRollback: true,
				Cause:  fmt.Sprintf("this App's appends do not update the installed inline projection %q", c.Name),
				Remedy: "pass it to App.Project in every process that appends",
			})
		}
	}
	return found, nil
}

// topicFindings reports the topics to which other code publishes events that this App would not.
func topicFindings(ctx context.Context, in input) (found []Finding, _ error) {
	checker, err := in.nameChecker(ctx)
	if err != nil {
		return nil, err
	}
	routes, err := checker.RecordedRoutes(ctx)
	for _, other := range routes {
		if in.misses(other) {
			found = append(found, Finding{
				Code: notPublished, Subject: other.Topic, AfterRollback: true,
				Cause:  fmt.Sprintf("another program or release publishes events to topic %q, but this App's events would never reach it", other.Topic),
				Remedy: "call `" + publishCall(other) + "` in every process that appends",
			})
		}
	}
	if err != nil {
		return nil, err
	}
	return outsideDevelopment(ctx, in.Pool, found, func(Finding) bool { return true })
}

// misses reports whether the release may append an event that other selects, and its own route for that topic does not.
func (rel Release) misses(other eventstore.Route) bool {
	own := slices.IndexFunc(rel.Program.Routes, func(r eventstore.Route) bool { return r.Topic == other.Topic })
	if len(rel.Program.Aggregates) == 0 {
		return own < 0 // it may append anything
	}
	for _, a := range rel.Program.Aggregates {
		for _, name := range a.Events.Types() {
			selects := func(r eventstore.Route) bool {
				r.Where = nil // a stored route has none
				return r.Accepts(eventstore.StreamID{Category: a.Category}, eventstore.EventData{Type: name})
			}
			if selects(other) && (own < 0 || !selects(rel.Program.Routes[own])) {
				return true
			}
		}
	}
	return false
}

// publishCall returns the registration of a route.
func publishCall(r eventstore.Route) string {
	var selection string
	add := func(field string, values []string) {
		if len(values) > 0 {
			selection += fmt.Sprintf(", %s: %#v", field, values)
		}
	}
	add("Categories", r.Categories)
	add("Types", r.Types)
	add("Patterns", r.Patterns)
	if selection == "" {
		return fmt.Sprintf("app.Publish(%q, broker)", r.Topic)
	}
	return fmt.Sprintf("app.PublishRoute(eventstore.Route{Topic: %q%s}, broker)", r.Topic, selection)
}
