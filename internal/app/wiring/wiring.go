// Package wiring holds what a program has registered with an App, and finds the mistakes that need no database.
package wiring

import (
	"errors"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/instrument/appview"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// Program holds an App's registrations. It does not change once the App is in use, so it is then read without a lock.
type Program struct {
	Aggregates    []Aggregate
	Async, Inline []projection.Definition
	EventTables   []string // their names
	Mirrors       []*projection.Mirror
	Sagas         []saga.Definition
	Jobs          []schedule.Job
	Routes        []eventstore.Route
	Publishes     bool          // true even if this process has a nil broker
	NeedsKeys     bool          // a registered type has personal fields
	Topics        []string      // those of App.Publish and App.Relay, which may include broker.OtherTopics
	Brokers       broker.Router // lacks the topics for which this process has a nil broker
	Inboxes       map[string]*inboxworker.Inbox
	InboxConfigs  []inbox.Config // filled even without the Messaging role
	// EventTopic and CommandTopic are nil when consumers read PostgreSQL directly.
	EventTopic, CommandTopic *Subscription
	// ProjectionTopics are the subscriptions with Readers. Settings holds those of App.ProjectWith.
	ProjectionTopics []*Subscription
	Settings         map[consumer.Ref]*projection.Config
	Mistakes         []error
}

// Tuning holds the settings of an App that only tests change.
type Tuning struct {
	Commands dispatch.Tuning
	// ScheduleRefresh is scheduler.Config.Refresh.
	ScheduleRefresh time.Duration
	// RelayCleanEvery is delivery.Config.CleanEvery.
	RelayCleanEvery time.Duration
}

// Aggregate is a registered aggregate type.
type Aggregate struct {
	Category string
	Events   *eventstore.Catalog
	// Repository is a *aggregate.Repository of any state and event type.
	Repository any
	Snapshots  *aggregate.SnapshotKeeper
	View       appview.Aggregate
}

// NewAggregate describes a repository. It is not generic, so that it is compiled only once.
func NewAggregate(category string, repository any, snapshots *aggregate.SnapshotKeeper, view appview.Aggregate) Aggregate {
	return Aggregate{Category: category, Events: view.Events, Repository: repository, Snapshots: snapshots, View: view}
}

// Subscription is a topic that the program consumes in place of the log or the outbox.
type Subscription struct {
	Broker message.Subscriber
	Config outbox.SubscriptionConfig
	// Readers are the only projections that consume the topic, unless it is empty.
	Readers []consumer.Ref
	// Active is nil until a worker of this process uses the subscription.
	Active atomic.Pointer[delivery.Subscription]
}

// Stats returns the subscription's counters in this process.
func (s *Subscription) Stats() outbox.Stats {
	if active := s.Active.Load(); active != nil {
		return active.Stats()
	}
	return outbox.Stats{}
}

// Projections returns the inline projections, and then the others.
func (w *Program) Projections() []projection.Definition { return slices.Concat(w.Inline, w.Async) }

// ProjectionNames returns the names of [Program.Projections].
func (w *Program) ProjectionNames() (names []string) {
	for _, p := range w.Projections() {
		names = append(names, p.ConsumerRef().Name)
	}
	return names
}

// LacksBroker reports whether this process knows that the relay has no broker for a topic.
func (w *Program) LacksBroker(topic string) bool {
	return len(w.Brokers.Brokers) > 1 && !slices.Contains(w.Topics, topic) && !slices.Contains(w.Topics, broker.OtherTopics)
}

// HasSaga reports whether a saga or reactor has that name.
func (w *Program) HasSaga(name string) bool {
	return slices.ContainsFunc(w.Sagas, func(d saga.Definition) bool { return d.Name() == name })
}

// CheckSagaHasState returns an error unless name is that of a saga with a state.
func (w *Program) CheckSagaHasState(name string) error {
	n := slices.IndexFunc(w.Sagas, func(d saga.Definition) bool { return d.Name() == name })
	if n < 0 {
		return errors.New("no saga has that name: pass the Name of a definition, and register it with App.Sagas in this process too")
	}
	parts, err := flow.PartsOf(w.Sagas[n])
	if err == nil && parts.State == nil {
		return errors.New("a reactor or a delayed command has no state: pass the name of a Process or a Flow")
	}
	return err
}

// SagaVersions returns the definitions of each saga.
func (w *Program) SagaVersions() map[string][]saga.Definition {
	byName := map[string][]saga.Definition{}
	for _, d := range w.Sagas {
		byName[d.Name()] = append(byName[d.Name()], d)
	}
	return byName
}

// SagaParts returns the compiled definitions. The wiring must be valid.
func (w *Program) SagaParts() []flow.Parts {
	all := make([]flow.Parts, len(w.Sagas))
	for n, d := range w.Sagas {
		all[n], _ = flow.PartsOf(d)
	}
	return all
}

// IsNil reports whether v is nil or holds a nil pointer.
func IsNil(v any) bool {
	value := reflect.ValueOf(v)
	return !value.IsValid() || value.Kind() == reflect.Pointer && value.IsNil()
}
