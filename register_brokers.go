package daybook

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/wiring"
	brokers "github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

// Publish sends every event appended from now on to a topic of broker. [App.PublishRoute] selects or maps events.
//
// Every process that appends must make the same calls, because the append writes the outbox row. A process without the
// [Messaging] role may pass a nil broker. The caller closes the broker after Run.
//
// Each topic may have another broker. One relay publishes all topics in log order, so an outage of one broker also
// delays the messages for the others.
func (a *App) Publish(topic string, broker message.Publisher) {
	a.PublishRoute(eventstore.Route{Topic: topic}, broker)
}

// PublishRoute is [App.Publish] for the events that route selects. If the App has aggregates, Categories, Types and Patterns
// must match theirs; select other events with Where.
func (a *App) PublishRoute(route eventstore.Route, broker message.Publisher) {
	a.register(func(w *wiring.Program) error {
		w.Routes = append(w.Routes, route)
		if isInternalTopic(route.Topic) {
			return fmt.Errorf("App.Publish: topic %q is reserved for commands and their replies: use another name", route.Topic)
		}
		return a.setBroker(fmt.Sprintf("App.Publish: topic %q", route.Topic), route.Topic, broker)
	})
}

// Relay sends the messages of [Tx.Publish] and [outbox.Enqueue] on the given topics to broker, without publishing events.
// Without topics, broker gets every topic that no other call names.
//
// An App with one broker sends every topic there, so it needs Relay only if it does not call [App.Publish]. In an App with
// several brokers, [Tx.Publish] refuses a topic that has none. Any other message for such a topic becomes a dead letter,
// which you can redrive after adding the call.
func (a *App) Relay(broker message.Publisher, topics ...string) {
	if len(topics) == 0 {
		a.register(func(*wiring.Program) error { return a.setBroker("App.Relay", brokers.OtherTopics, broker) })
	}
	for _, topic := range topics {
		a.register(func(*wiring.Program) error {
			if err := (eventstore.Route{Topic: topic}).Validate(); err != nil {
				return fmt.Errorf("App.Relay: %w", err)
			}
			return a.setBroker(fmt.Sprintf("App.Relay: topic %q", topic), topic, broker)
		})
	}
}

func (a *App) setBroker(caller, topic string, broker message.Publisher) error {
	w := &a.wiring
	if w.Publishes = true; !slices.Contains(w.Topics, topic) {
		w.Topics = append(w.Topics, topic)
	}
	switch {
	case wiring.IsNil(broker) && a.cfg.hasRole(Messaging):
		return fmt.Errorf("%s: the broker is nil: pass one, or run without the Messaging role", caller)
	case !wiring.IsNil(broker) && !w.Brokers.Add(topic, broker):
		return fmt.Errorf("%s has a second broker: a topic goes to one broker, so give each broker topics of its own", caller)
	}
	return nil
}

// Subscribe makes projections and sagas consume cfg.Topic from broker instead of reading the log. Most applications do
// not need it. The topic must be one passed to [App.Publish]. If it is [commands.Topic] instead, queued commands
// travel through the broker.
//
// The partitions of a topic arrive separately, so a view can show a part of an append. Set [projection.View.FromLog] on
// a view that must not, such as a trial balance.
//
// If the call names projections, only they consume the topic, and they must be registered too. The topic may then be one
// of [App.PublishRoute] or [App.Relay], and must have every event type that they read. If its route selects only by type,
// they read their backlog from the log. Otherwise they receive only its messages, also in a rebuild, and [App.Migrate]
// refuses a new version that may miss stored events. Call Subscribe once for each such topic.
//
// The returned function reports the subscription's counters in this process, even after Run has returned.
func (a *App) Subscribe(broker message.Subscriber, cfg outbox.SubscriptionConfig, projections ...projection.Named) (stats func() outbox.Stats) {
	inherit(a.cfg.Logger, &cfg.Logger)
	inherit("app", &cfg.Group)
	s := &wiring.Subscription{Broker: broker, Config: cfg}
	a.register(func(w *wiring.Program) error {
		for i, p := range projections {
			if wiring.IsNil(p) || isInternalTopic(cfg.Topic) {
				return fmt.Errorf("App.Subscribe: topic %q: projection %d is nil, or the topic is reserved: pass a View or a Projection, and a topic of your own", cfg.Topic, i+1)
			}
			s.Readers = append(s.Readers, p.ConsumerRef())
		}
		if len(s.Readers) > 0 {
			w.ProjectionTopics = append(w.ProjectionTopics, s)
			return nil
		}
		slot := &w.EventTopic
		if cfg.Topic == commands.Topic {
			slot = &w.CommandTopic
		}
		if *slot != nil {
			return fmt.Errorf("App.Subscribe: topic %q: the App already consumes %q: remove one call", cfg.Topic, (*slot).Config.Topic)
		}
		*slot = s
		return nil
	})
	return s.Stats
}

// Inbox registers an idempotent consumer of another service's topic. A process without the [Messaging] role ignores it.
//
// The App runs the inbox; use the result for [inbox.Inbox.Lag]. It is nil without the role or if the inbox is invalid.
func (a *App) Inbox(broker message.Subscriber, cfg inbox.Config, handler inbox.Handler) (in *inbox.Inbox) {
	inherit(a.cfg.Schema, &cfg.Schema)
	inherit(a.cfg.Logger, &cfg.Logger)
	inherit(a.cfg.Observer, &cfg.Observer)
	cfg.Observer = a.hooks.Beside(cfg.Observer)
	inherit(a.cfg.Lease, &cfg.Lease)
	name := fmt.Sprintf("inbox %q version %d", cfg.Name, max(cfg.Version, 1))
	a.register(func(w *wiring.Program) error {
		if w.InboxConfigs = append(w.InboxConfigs, cfg); !a.cfg.hasRole(Messaging) {
			return nil
		}
		if _, taken := w.Inboxes[name]; taken {
			return fmt.Errorf("%s is registered twice: give each its own Name", name)
		}
		worker, err := inboxworker.New(a.pool, broker, cfg, a.inboxGuard.Wrap(handler))
		if w.Inboxes[name] = worker; err == nil {
			in = worker.Public()
		}
		return errors.Join(err, a.cfg.checkSameSchema(name+": Schema", cfg.Schema))
	})
	return in
}
