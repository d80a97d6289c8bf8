package delivery_test

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/tracelog"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

func countCheckpoints(n *atomic.Int64) pgx.QueryTracer {
	count := func(_ context.Context, _ tracelog.LogLevel, step string, data map[string]any) {
		if sql, _ := data["sql"].(string); step != "Prepare" && strings.Contains(sql, "commit_batch(") {
			n.Add(1)
		}
	}
	return &tracelog.TraceLog{Logger: tracelog.LoggerFunc(count), LogLevel: tracelog.LogLevelInfo}
}

func TestSubscribedViewAndItsRelayCommitOnDemand(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type counted struct{}
	events := eventstore.NewCatalog(eventstore.TypeOf[counted]("counted"))
	view := projection.View[string, int64]{Name: "counts", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, _ projection.Event[counted]) int64 { return n + 1 }),
	}}
	var checkpoints atomic.Int64
	cfg := pgtest.New(t).Config()
	cfg.ConnConfig.Tracer = countCheckpoints(&checkpoints)
	pool := livetest.Connect(t, cfg)
	store, err := pgstore.New(t.Context(), pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "counts", Categories: []string{"routed"}}}})
	livetest.Check(t, err)
	t.Cleanup(store.Close)
	livetest.StopTicks(t, store)
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	relay, err := delivery.NewRelay(pool, store.Outbox(), broker, delivery.Config{})
	livetest.Check(t, err)
	sub, err := delivery.NewSubscription(store.Outbox(), broker, delivery.SubscriptionConfig{Topic: "counts", Group: "test", Silence: time.Hour})
	livetest.Check(t, err)
	livetest.Check(t, projector.Install(t.Context(), pool, view))
	runner, err := projector.NewRunner(pool, sub, projection.Config{}, view)
	livetest.Check(t, err)
	livetest.Start(t, store.Run)
	livetest.Start(t, relay.Run)
	livetest.Start(t, runner.Run)
	livetest.Eventually(t, "the subscription", func() bool { return sub.Health(t.Context()).State == "following" })
	add := func(category string, id int) eventstore.Token {
		event, err := events.Encode(counted{})
		livetest.Check(t, err)
		result, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID(category, strconv.Itoa(id)), eventstore.AnyVersion, event))
		livetest.Check(t, err)
		return result.Token
	}

	const streams = 40
	var rounds int64
	arrivals := time.NewTicker(25 * time.Millisecond)
	defer arrivals.Stop()
	// A new view is attended until shortly after its first build.
	livetest.Eventually(t, "fewer checkpoints than half the appends", func() bool {
		rounds++
		checkpoints.Store(0)
		for id := range streams {
			<-arrivals.C
			add("routed", id)
		}
		return checkpoints.Load() < streams/2
	})
	// Only the relay's progress takes the view past an event without a message.
	for id := range 3 {
		got, err := view.Get(t.Context(), pool, "0", projection.AtLeast(add("unrouted", id)), projection.Within(livetest.Timeout))
		if err != nil || got != rounds {
			t.Fatalf("the count is %d (%v), want %d", got, err, rounds)
		}
	}
	if got, err := view.Get(t.Context(), pool, "0", projection.AtLeast(add("routed", 0)), projection.Within(livetest.Timeout)); got != rounds+1 {
		t.Errorf("the count is %d (%v), want %d", got, err, rounds+1)
	}
}
