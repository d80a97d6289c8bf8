package daybook_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

func twoBrokers(kafka, nats message.Publisher) func(*daybook.App) {
	return func(app *daybook.App) {
		apptest.RegisterOrders(app)
		// region brokers
		app.Publish("analytics", kafka)
		app.Publish("orders", nats)
		app.Relay(nats, "mail") // the topic of Tx.Publish
		// endregion
	}
}

func publishOn(t *testing.T, app *daybook.App, topic string) error {
	return pgx.BeginFunc(t.Context(), app.Pool(), func(tx pgx.Tx) error {
		return app.WithTx(tx).Publish(t.Context(), outbox.Message{Topic: topic, Key: "ada", Type: "note", Data: []byte("hello")})
	})
}

// The first App has a single publisher, and the writer has none. The second relay continues from the first one's checkpoint.
func TestEachTopicGoesToItsBroker(t *testing.T) {
	t.Parallel()
	pool, former, kafka, nats := pgtest.New(t), apptest.NewRecorder(), apptest.NewRecorder(), apptest.NewRecorder()
	first := apptest.Start(t, apptest.New(t, pool, twoBrokers(former, former)))
	apptest.PlaceOrder(t, first, "1")
	livetest.Check(t, apptest.WaitIdle(t, first))
	first.Close()

	api := apptest.Start(t, apptest.New(t, pool, twoBrokers(nil, nil), daybook.API))
	apptest.PlaceOrder(t, api, "2")
	livetest.Check(t, publishOn(t, api, "mail"))
	second := apptest.Start(t, apptest.New(t, pool, twoBrokers(kafka, nats)))
	livetest.Check(t, apptest.WaitIdle(t, api))
	kafka.Want(t, map[string]int{"analytics": 1})
	nats.Want(t, map[string]int{"orders": 1, "mail": 1})
	apptest.WantError(t, publishOn(t, second, "sms"), `app.Relay(broker, "sms")`)
}

func TestMessageWithoutABrokerWaitsForOne(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, kafka, nats := pgtest.New(t), apptest.NewRecorder(), apptest.NewRecorder()
	api := apptest.Start(t, apptest.New(t, pool, twoBrokers(nil, nil), daybook.API))
	worker := apptest.Start(t, apptest.New(t, pool, twoBrokers(kafka, nats)))
	livetest.Check(t, publishOn(t, api, "sms"))
	apptest.WantError(t, apptest.WaitIdle(t, api), "app.Relay(broker, topic)", "redrive")
	worker.Close()

	apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		twoBrokers(kafka, nats)(app)
		app.Relay(kafka)
	}))
	letters, err := api.DeadLetters()
	livetest.Check(t, err)
	page, err := letters.List(t.Context(), deadletter.Filter{})
	if err != nil || len(page.Letters) != 1 {
		t.Fatalf("got %+v, %v; want one dead letter", page, err)
	}
	_, err = letters.Redrive(t.Context(), deadletter.One(page.Letters[0].ID), deadletter.Options{Actor: "ops"})
	livetest.Check(t, err)
	livetest.Until(t, pool, "the message is published", "SELECT count(*) = 0 FROM daybook.parked")
	kafka.Want(t, map[string]int{"sms": 2}) // its skip marker, and the message
	nats.Want(t, map[string]int{})
}

// The relay finds the cause of an error by probing. The broker that works must not make the outage look like a refusal.
func TestOutageOfOneBrokerParksNothing(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, kafka, nats := pgtest.New(t), apptest.NewRecorder(), apptest.NewRecorder()
	nats.Down.Store(true)
	app := apptest.Start(t, apptest.New(t, pool, twoBrokers(kafka, nats), daybook.Workers))
	apptest.PlaceOrder(t, app, "1")
	livetest.Eventually(t, "the relay waits", func() bool { return !app.Health(t.Context()).Ready })
	apptest.WantError(t, errors.New(app.Health(t.Context()).Reason), `"orders"`, "connection refused")
	if n := livetest.QueryValue[int](t, pool, "SELECT count(*) FROM daybook.parked"); n != 0 {
		t.Errorf("%d keys are blocked, want none", n)
	}
	nats.Down.Store(false)
	livetest.Check(t, apptest.WaitIdle(t, app))
	kafka.Want(t, map[string]int{"analytics": 1})
	nats.Want(t, map[string]int{"orders": 1})
}

// callSizes is a broker that takes batches if limit is positive.
type callSizes struct {
	limit   int
	batched atomic.Bool
}

func (b *callSizes) MaxBatch() int { return b.limit }
func (b *callSizes) Close() error  { return nil }

func (b *callSizes) Publish(_ string, messages ...*message.Message) error {
	if len(messages) > 1 {
		b.batched.Store(true)
	}
	return nil
}

// refusing is a broker that classifies its own errors.
type refusing struct{ callSizes }

func (*refusing) Publish(string, ...*message.Message) error { return errors.New("too large") }
func (*refusing) Classify(error) eventstore.FailureKind     { return eventstore.Permanent }

func TestEachBrokerKeepsItsAbilities(t *testing.T) {
	t.Parallel()
	pool, batching, plain := pgtest.New(t), &callSizes{limit: 100}, &callSizes{}
	api := apptest.Start(t, apptest.New(t, pool, twoBrokers(nil, nil), daybook.API))
	for range 5 {
		apptest.PlaceOrder(t, api, "1")
	}
	apptest.Start(t, apptest.New(t, pool, func(app *daybook.App) {
		twoBrokers(batching, plain)(app)
		app.Relay(new(refusing), "sms")
	}))
	livetest.Check(t, apptest.WaitIdle(t, api))
	if !batching.batched.Load() || plain.batched.Load() {
		t.Errorf("batches: %t for the broker that takes them, and %t for the other", batching.batched.Load(), plain.batched.Load())
	}
	livetest.Check(t, publishOn(t, api, "sms"))
	apptest.WantError(t, apptest.WaitIdle(t, api), "too large", "redrive")
}

func TestAmbiguousBrokersAreRefused(t *testing.T) {
	t.Parallel()
	kafka, nats := apptest.NewRecorder(), gochannel.NewGoChannel(gochannel.Config{}, nil)
	defer nats.Close()
	pool, cfg := pgtest.Empty(t), daybook.Config{Relay: outbox.Config{HeadTopics: []string{"stock"}}}
	app := daybook.New(pool, cfg)
	twoBrokers(kafka, nats)(app)
	app.Relay(kafka, "orders", "")
	app.Subscribe(nats, outbox.SubscriptionConfig{Topic: commands.Topic})
	apptest.WantError(t, app.Migrate(t.Context()), `topic "orders" has a second broker`, "App.Relay: eventstore:",
		`app.Relay(broker, "stock")`, `app.Relay(broker, "commands")`)

	app = daybook.New(pool, daybook.Config{})
	app.Relay(kafka)
	app.Relay(nats)
	apptest.WantError(t, app.Migrate(t.Context()), "App.Relay has a second broker")
}
