package wiring_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/app/wiring"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

type placed struct{ Cents int64 }

func placedAs(name string) *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[placed](name))
}

func newProgram(routes ...eventstore.Route) *wiring.Program {
	return &wiring.Program{Aggregates: []wiring.Aggregate{{Category: "order", Events: placedAs("order.placed")}}, Routes: routes}
}

// wantMistakes requires an error with all the texts, or no error if there are none.
func wantMistakes(t *testing.T, err error, texts ...string) {
	t.Helper()
	if len(texts) == 0 && err != nil {
		t.Errorf("got %v, want no mistake", err)
	}
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
}

func TestMisspelledEventNamesAreReported(t *testing.T) {
	t.Parallel()
	type state struct{ Cents int64 }
	type pay struct{}
	validate := func(category, event string) error {
		w := newProgram(eventstore.Route{Topic: "a", Categories: []string{category}}, eventstore.Route{Topic: "b", Types: []string{event}})
		w.Async = append(w.Async, projection.View[string, state]{Name: "typo", Version: 1, Events: placedAs(event), Folds: []projection.Fold[string, state]{
			projection.On(projection.ByStream, func(s state, _ projection.Event[placed]) state { return s }),
		}})
		w.Sagas = append(w.Sagas, saga.Define(saga.Process[state]{
			Name: "typo", Version: 1, Events: placedAs(event), Start: saga.StartOn(func(saga.Event[placed]) state { return state{} }),
			Steps: []saga.Step[state]{{Name: "pay", Do: saga.Send(func(state) (string, pay) { return "1", pay{} }), NothingToUndo: "test"}},
		}))
		return w.Validate()
	}
	wantMistakes(t, validate("order", "order.placed"))
	wantMistakes(t, validate("orders", "order.place"), `projection "typo": Events`, `saga "typo": Events`, `stores it as "order.placed"`,
		`Categories: "orders"`, `Types: "order.place"`)
}

// Such a view would stay incomplete if the route were widened later.
func TestTopicOfAProjectionMustCarryItsTypesOfEveryCategory(t *testing.T) {
	t.Parallel()
	type state struct{ Cents int64 }
	validate := func(categories ...string) error {
		w := newProgram(eventstore.Route{Topic: "a", Categories: categories})
		w.Aggregates = append(w.Aggregates, wiring.Aggregate{Category: "quote", Events: placedAs("order.placed")})
		view := projection.View[string, state]{Name: "orders", Version: 1, Events: placedAs("order.placed"), Folds: []projection.Fold[string, state]{
			projection.On(projection.ByStream, func(s state, _ projection.Event[placed]) state { return s }),
		}}
		topic := &wiring.Subscription{Config: outbox.SubscriptionConfig{Topic: "a"}}
		topic.Readers = append(topic.Readers, view.ConsumerRef())
		w.Topics, w.Async, w.ProjectionTopics = []string{"a"}, append(w.Async, view), append(w.ProjectionTopics, topic)
		return w.Validate()
	}
	wantMistakes(t, validate("order", "quote"))
	wantMistakes(t, validate("order"), `"order.placed" of category "quote", which the route leaves out`)
}

func TestWildcardsBelongInPatterns(t *testing.T) {
	t.Parallel()
	wantMistakes(t, newProgram(eventstore.Route{Topic: "a", Patterns: []string{"order.*"}}).Validate())
	wantMistakes(t, newProgram(eventstore.Route{Topic: "a", Patterns: []string{"quote.*"}}).Validate(), "matches none")
	wantMistakes(t, newProgram(eventstore.Route{Topic: "a", Types: []string{"order.*"}}).Validate(), "compared literally")
	wantMistakes(t, newProgram(eventstore.Route{Topic: "order.*"}).Validate(), "is only a name")
}

func TestSubscribedTopicMustCarryEveryEvent(t *testing.T) {
	t.Parallel()
	w := newProgram(eventstore.Route{Topic: "all"}, eventstore.Route{Topic: "some", Categories: []string{"order"}})
	w.EventTopic = &wiring.Subscription{Config: outbox.SubscriptionConfig{Topic: "all"}}
	wantMistakes(t, w.Validate())
	w.EventTopic.Config.Topic = "some"
	wantMistakes(t, w.Validate(), "does not carry every event")
}
