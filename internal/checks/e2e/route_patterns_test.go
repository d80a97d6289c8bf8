package e2e_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

func patternRoute(topic string, patterns ...string) eventstore.Route {
	return eventstore.Route{Topic: topic, Patterns: patterns}
}

func TestRoutePatternMistakesAreReported(t *testing.T) {
	t.Parallel()
	pool := pgtest.Empty(t)
	noAggregates := func(*daybook.App) {}
	for _, c := range []struct {
		register func(*daybook.App)
		route    eventstore.Route
		want     string
	}{
		{apptest.RegisterShop, patternRoute("t", "order.#", "order.*.eu"), `"order.*.eu" matches none of`},
		{apptest.RegisterShop, eventstore.Route{Topic: "t", Types: []string{"order.*"}}, `Types: "order.*" is compared literally: use Route.Patterns`},
		{noAggregates, eventstore.Route{Topic: "t", Types: []string{"order.#"}}, `Types: "order.#" is compared literally`},
		{noAggregates, eventstore.Route{Topic: "t", Categories: []string{"*"}}, `Categories: "*" is compared literally`},
		{noAggregates, eventstore.Route{Topic: "order.#"}, "would receive every event"},
		{noAggregates, patternRoute("t", "order*"), "not a whole word"},
	} {
		app := apptest.New(t, pool, c.register)
		app.PublishRoute(c.route, apptest.NewRecorder())
		apptest.WantError(t, app.Migrate(t.Context()), c.want)
	}
}

func TestRoutePatternsMustNotFilterASubscription(t *testing.T) {
	t.Parallel()
	pool, channel := pgtest.New(t), gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer channel.Close()
	migrate := func(pattern string) error {
		app := apptest.New(t, pool, apptest.RegisterShop)
		app.PublishRoute(patternRoute("t", pattern), channel)
		app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "t"})
		return app.Migrate(t.Context())
	}
	apptest.WantError(t, migrate("*.placed"), "does not carry every event")
	livetest.Check(t, migrate("#"))
}

func TestRoutePatternsPublishAppendsAndImports(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	broker := apptest.NewRecorder()
	app := daybooktest.Start(t, daybook.Config{MaxConns: 6}, func(app *daybook.App) {
		daybook.Aggregate(app, tabType(newTabEvents))
		app.PublishRoute(patternRoute("overlapping", "tab.#", "*.tipped"), broker)
		app.PublishRoute(patternRoute("tips", "*.tipped"), broker)
		app.PublishRoute(patternRoute("renamed", "*.ordered"), broker)
		app.PublishRoute(patternRoute("split", "#.billed"), broker)
	})
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	events := encodeTab(t, newTabEvents, charged{1}, tipped{2}, charged{3})
	appendTab(t, store, "1", events)
	app.Settle(t)
	broker.Want(t, map[string]int{"overlapping": 3, "tips": 1, "renamed": 2, "split": 3})

	source := memory.New(memory.Config{})
	appendTab(t, source, "2", events)
	_, err = store.Import(t.Context(), source.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}), postgres.ImportConfig{Publish: true})
	livetest.Check(t, err)
	app.Settle(t)
	broker.Want(t, map[string]int{"overlapping": 6, "tips": 2, "renamed": 4, "split": 6})
}
