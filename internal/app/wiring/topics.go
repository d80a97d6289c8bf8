package wiring

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

// TopicOf returns the subscription that names the projection, or nil.
func (w *Program) TopicOf(ref consumer.Ref) *Subscription {
	for _, s := range w.ProjectionTopics {
		if slices.Contains(s.Readers, ref) {
			return s
		}
	}
	return nil
}

// RouteOf returns the route of a topic, or nil.
func (w *Program) RouteOf(topic string) *eventstore.Route {
	if n := slices.IndexFunc(w.Routes, func(r eventstore.Route) bool { return r.Topic == topic }); n >= 0 {
		return &w.Routes[n]
	}
	return nil
}

// TypesOf returns the stored names of the aggregates' events that a route may publish.
func (w *Program) TypesOf(route eventstore.Route) (types []string) {
	w.eachType(route, func(_ string, stored []string, selected bool) {
		if selected {
			types = append(types, stored...)
		}
	})
	return types
}

// eachType calls f for each event type of each aggregate, with its stored names and whether route may publish it.
func (w *Program) eachType(route eventstore.Route, f func(category string, stored []string, selected bool)) {
	route.Where = nil
	for _, a := range w.Aggregates {
		for _, name := range a.Events.Types() {
			stored := a.Events.StoredTypes(name)
			f(a.Category, stored, slices.ContainsFunc(stored, func(name string) bool {
				return route.Accepts(eventstore.StreamID{Category: a.Category}, eventstore.EventData{Type: name})
			}))
		}
	}
}

// MatchesLog reports whether the topic gives its readers exactly the events that the log would, so that they can read
// their backlog from the log.
func (w *Program) MatchesLog(s *Subscription) bool {
	route := w.RouteOf(s.Config.Topic)
	if route == nil || route.Where != nil || route.Map != nil || len(route.Categories) > 0 {
		return false
	}
	carried := w.TypesOf(*route)
	return !slices.ContainsFunc(w.TypesReadFrom(s), func(name string) bool { return !slices.Contains(carried, name) })
}

// Feeds reports whether another release's route publishes the aggregates' events that the subscription's readers need.
func (w *Program) Feeds(other eventstore.Route, s *Subscription) bool {
	return len(w.leftOut(&other, w.TypesReadFrom(s))) == 0
}

// TypesReadFrom returns the stored names that the subscription's readers read. It is empty if s names no projections.
func (w *Program) TypesReadFrom(s *Subscription) (all []string) {
	for _, ref := range s.Readers {
		types, _ := w.typesRead(ref)
		all = append(all, types...)
	}
	return all
}

// typesRead returns the stored names that a projection reads, unless it is inline or not registered.
func (w *Program) typesRead(ref consumer.Ref) (types []string, registered bool) {
	n := slices.IndexFunc(w.Async, func(p projection.Definition) bool { return p.ConsumerRef() == ref })
	if n < 0 {
		return nil, false
	}
	subject, _ := projector.Inspect(w.Async[n]) // its runner reports an invalid definition
	return subject.Types, true
}

// checkProjectionTopics refuses a subscription that would not feed the projections that it names, or only in part.
func (w *Program) checkProjectionTopics() error {
	var errs []error
	for _, s := range w.ProjectionTopics {
		topic := s.Config.Topic
		if !slices.Contains(w.Topics, topic) {
			errs = append(errs, fmt.Errorf("App.Subscribe: this App does not publish topic %q: call App.PublishRoute for it, "+
				"or app.Relay(broker, %[1]q) if its messages are enqueued, or use App.Inbox for another service's topic", topic))
		}
		for _, ref := range s.Readers {
			if types, registered := w.typesRead(ref); !registered {
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s is inline or not registered: pass it to App.Project, without Inline", topic, ref))
			} else if first := w.TopicOf(ref); first != s {
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s already consumes %q: name it in one call", topic, ref, first.Config.Topic))
			} else if lacking := w.leftOut(w.RouteOf(topic), types); len(lacking) > 0 {
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s reads %s, which the route leaves out: "+
					"add them to the route, or remove the projection from the call so that it reads the log", topic, ref, strings.Join(lacking, ", ")))
			}
		}
	}
	return errors.Join(errs...)
}

// leftOut describes the aggregates' events among types that a route never publishes. A type counts for each category
// that has it.
func (w *Program) leftOut(route *eventstore.Route, types []string) (lacking []string) {
	if route == nil || route.Map != nil {
		return nil
	}
	w.eachType(*route, func(category string, stored []string, selected bool) {
		if n := slices.IndexFunc(stored, func(name string) bool { return slices.Contains(types, name) }); n >= 0 && !selected {
			lacking = append(lacking, fmt.Sprintf("%q of category %q", stored[n], category))
		}
	})
	return lacking
}
