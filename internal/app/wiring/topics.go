package wiring

import (
	"errors"
	"fmt"
	"slices"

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
	route.Where = nil
	for _, a := range w.Aggregates {
		for _, name := range a.Events.Types() {
			stored := a.Events.StoredTypes(name)
			if slices.ContainsFunc(stored, func(name string) bool {
				return route.Accepts(eventstore.StreamID{Category: a.Category}, eventstore.EventData{Type: name})
			}) {
				types = append(types, stored...)
			}
		}
	}
	return types
}

// MatchesLog reports whether the topic gives its readers exactly the events that the log would, so that they can read
// their backlog from the log.
func (w *Program) MatchesLog(s *Subscription) bool {
	route := w.RouteOf(s.Config.Topic)
	if route == nil || route.Where != nil || route.Map != nil || len(route.Categories) > 0 {
		return false
	}
	carried := w.TypesOf(*route)
	return !slices.ContainsFunc(s.Readers, func(ref consumer.Ref) bool {
		types, _ := w.typesRead(ref)
		return slices.ContainsFunc(types, func(name string) bool { return !slices.Contains(carried, name) })
	})
}

// Feeds reports whether another release's route publishes the aggregates' event types that the subscription needs.
func (w *Program) Feeds(other eventstore.Route, s *Subscription) bool {
	if s == w.EventTopic {
		return len(w.TypesOf(other)) == len(w.TypesOf(eventstore.Route{}))
	}
	return !slices.ContainsFunc(s.Readers, func(ref consumer.Ref) bool {
		types, _ := w.typesRead(ref)
		return len(w.leftOut(&other, types)) > 0
	})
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
				errs = append(errs, fmt.Errorf("App.Subscribe: topic %q: projection %s reads %q, which the route leaves out: "+
					"add them to the route, or remove the projection from the call so that it reads the log", topic, ref, lacking))
			}
		}
	}
	return errors.Join(errs...)
}

// leftOut returns the aggregates' event types among types that a route never publishes.
func (w *Program) leftOut(route *eventstore.Route, types []string) []string {
	if route == nil || route.Map != nil {
		return nil
	}
	appended, carried := w.TypesOf(eventstore.Route{}), w.TypesOf(*route)
	return slices.DeleteFunc(slices.Clone(types), func(name string) bool { return !slices.Contains(appended, name) || slices.Contains(carried, name) })
}
