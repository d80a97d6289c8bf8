package adaptertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

const (
	ledgerTopic  = "ledger"
	receiptTopic = "receipts"
	poisonTopic  = "poison"
	retries      = 2
	correlation  = "request-17"
)

// deposited tells its handler how to behave.
type deposited struct {
	Failures int
	Poison   bool
	Blocks   bool
}

var (
	ledgerEvents = eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))

	errRefused = errors.New("refused")
	errBusy    = errors.New("busy")
	errPoison  = errors.New("a reason\r\nof two lines, 100% übel")

	// depositRound has equal payloads, a failure that Retry absorbs, one that ends in a nack, and one for the poison queue.
	depositRound = []deposited{{}, {}, {Blocks: true}, {Failures: 1}, {}, {Failures: retries + 1}, {Poison: true}, {}, {}, {}}
)

// routedService consumes the events of one account. Its state outlives its routers.
type routedService struct {
	t            *testing.T
	deduplicator *middleware.Deduplicator
	blocked      chan *message.Message
	proceed      chan struct{}

	mu       sync.Mutex
	attempts map[eventstore.Version]int
	handled  []eventstore.Version
	passed   map[handlerKind]bool
}

type handlerKind struct {
	handler string
	kind    outbox.Kind
}

func kindOf(msg *message.Message) outbox.Kind { return outbox.Kind(msg.Metadata[outbox.HeaderKind]) }

// checkedPublisher publishes only if accept returns nil for each message.
type checkedPublisher struct {
	message.Publisher
	accept func(*message.Message) error
}

func (p checkedPublisher) Publish(topic string, messages ...*message.Message) error {
	for _, msg := range messages {
		if err := p.accept(msg); err != nil {
			return err
		}
	}
	return p.Publisher.Publish(topic, messages...)
}

func (r *routedService) expectEvent(receiver string, msg *message.Message) {
	if kind := kindOf(msg); kind != outbox.KindEvent {
		r.t.Errorf("%s received the kind %q", receiver, kind)
	}
}

// recordKinds is the outermost middleware. It notes the kinds that each handler's middleware has accepted.
func (r *routedService) recordKinds(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := next(msg)
		if err == nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.passed[handlerKind{message.HandlerNameFromCtx(msg.Context()), kindOf(msg)}] = true
		}
		return produced, err
	}
}

// awaitMarkers returns when a head and a skip marker have reached plain, and the middleware of both handlers.
func (r *routedService) awaitMarkers(plain message.Subscriber) {
	messages := Subscribe(r.t, plain, ledgerTopic)
	seen := map[outbox.Kind]bool{}
	for _, kind := range []outbox.Kind{outbox.KindHead, outbox.KindSkip} {
		for !seen[kind] {
			msg := Next(r.t, messages)
			seen[kindOf(msg)] = true
			msg.Ack()
		}
		livetest.Eventually(r.t, "the router accepts the kind "+string(kind), func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.passed[handlerKind{"balance", kind}] && r.passed[handlerKind{"receipts", kind}]
		})
	}
	check(r.t, plain.Close())
}

func (r *routedService) handle(ctx context.Context, e *deposited) error {
	msg := cqrs.OriginalMessageFromCtx(ctx)
	r.expectEvent("the cqrs handler", msg)
	got, err := outbox.Decode(msg)
	if id := middleware.MessageCorrelationID(msg); err != nil || id != correlation {
		r.t.Errorf("got the correlation ID %q; error %v", id, err)
	}
	if e.Blocks {
		r.blocked <- msg.Copy()
		select {
		case <-r.proceed:
		case <-r.t.Context().Done():
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.attempts[got.Version]++
	if e.Poison {
		return errPoison
	}
	if r.attempts[got.Version] <= e.Failures {
		return errBusy
	}
	r.handled = append(r.handled, got.Version)
	return nil
}

func (r *routedService) versions() []eventstore.Version {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.handled)
}

// receipt is a plain handler that publishes a message of its own.
func (r *routedService) receipt(msg *message.Message) ([]*message.Message, error) {
	r.expectEvent("the plain handler", msg)
	return []*message.Message{message.NewMessage(msg.Metadata[outbox.HeaderStreamVersion], nil)}, nil
}

// start runs a router, which closes b when it ends.
func (r *routedService) start(b outbox.Broker) *message.Router {
	t, marshaler := r.t, outbox.NewMarshaler(ledgerEvents)
	poisoned := checkedPublisher{b, func(msg *message.Message) error {
		r.expectEvent("the poison queue", msg)
		return nil
	}}
	poisonQueue, err := middleware.PoisonQueueWithFilter(poisoned, poisonTopic, func(err error) bool { return !errors.Is(err, errBusy) })
	check(t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(r.recordKinds, r.deduplicator.Middleware, poisonQueue, middleware.Timeout(time.Hour),
		middleware.Retry{MaxRetries: retries, InitialInterval: time.Millisecond}.Middleware, middleware.Recoverer, marshaler.Middleware)
	router.AddHandler("receipts", ledgerTopic, b.Durable("receipts"), receiptTopic, b, r.receipt)
	processor, err := cqrs.NewEventProcessorWithConfig(router, cqrs.EventProcessorConfig{
		Marshaler:              marshaler,
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return ledgerTopic, nil },
		SubscriberConstructor: func(p cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return b.Durable(p.HandlerName), nil
		},
	})
	check(t, err)
	check(t, processor.AddHandlers(cqrs.NewEventHandler("balance", r.handle)))
	livetest.Start(t, router.Run)
	livetest.Eventually(t, "the router runs", router.IsRunning)
	return router
}

// startLedger runs a relay, and returns a function that appends depositRound to one stream. The relay sends heads,
// and a skip marker for a refused event of another stream.
func startLedger(t *testing.T, to outbox.Broker) (appendRound func()) {
	pool := postgrestest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: ledgerTopic}}})
	refusing := checkedPublisher{to, func(msg *message.Message) error {
		if got, err := outbox.Decode(msg); err == nil && got.Kind == outbox.KindEvent && got.Stream.ID == "refused" {
			return errRefused
		}
		return nil
	}}
	classify := func(err error) eventstore.FailureKind {
		if errors.Is(err, errRefused) {
			return eventstore.Permanent
		}
		return to.Classify(err)
	}
	relay, err := delivery.NewRelay(pool, store.Outbox(), refusing, delivery.Config{HeadTopics: []string{ledgerTopic}, Classify: classify})
	check(t, err)
	livetest.Start(t, relay.Run)
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{CorrelationID: correlation})
	deposit := func(account string, events ...deposited) {
		for _, e := range events {
			data, err := ledgerEvents.Encode(e)
			check(t, err)
			_, err = store.Append(ctx, eventstore.To(eventstore.NewStreamID("account", account), eventstore.AnyVersion, data))
			check(t, err)
		}
	}
	deposit("refused", deposited{})
	return func() { deposit("42", depositRound...) }
}

// router causes each fault while a handler has a message. Every event must take effect once and in order, or reach the
// poison queue. Heads and skip markers must reach neither a handler nor that queue.
func (s Server) router(t *testing.T, restart func() error) {
	p, direct := NewProxy(t), s.Open.Broker(t, s.URL)
	keys, err := middleware.NewMapExpiringKeyRepository(time.Hour)
	check(t, err)
	service := &routedService{
		t: t, attempts: map[eventstore.Version]int{}, blocked: make(chan *message.Message, 1), proceed: make(chan struct{}),
		passed:       map[handlerKind]bool{},
		deduplicator: &middleware.Deduplicator{KeyFactory: outbox.NewDeduplicationKey(), Repository: keys, Timeout: time.Minute},
	}
	router := service.start(s.proxied(t, p))
	appendRound := startLedger(t, direct)
	service.awaitMarkers(direct.Durable("plain"))
	var version eventstore.Version
	var handled, poisoned []eventstore.Version
	var receipts []*message.Message
	round := func(name string, fault func(held *message.Message)) {
		appendRound()
		fault(Next(t, service.blocked))
		service.proceed <- struct{}{}
		for _, e := range depositRound {
			version++
			receipts = append(receipts, message.NewMessage(fmt.Sprint(int64(version)), nil))
			if e.Poison {
				poisoned = append(poisoned, version)
			} else {
				handled = append(handled, version)
			}
		}
		livetest.Eventually(t, "the events are handled after "+name, func() bool { return slices.Equal(service.versions(), handled) },
			func() string {
				return fmt.Sprintf("got %v, want %v; router closed: %t", service.versions(), handled, router.IsClosed())
			})
	}
	duplicate := func(held *message.Message) { check(t, direct.Publish(ledgerTopic, held)) }
	round("a duplicate", duplicate)
	round("a cut", func(*message.Message) { p.SetDown(false) }) // it also closes the connections
	round("a restart of the server", func(*message.Message) { check(t, restart()) })
	round("another duplicate", duplicate)
	check(t, router.Close())
	router = service.start(s.proxied(t, p))
	round("a restart of the router", duplicate)

	ExpectAll(t, Subscribe(t, direct.Durable("check"), receiptTopic), receipts...)
	expectPoisoned(t, direct, poisoned)
}

func expectPoisoned(t *testing.T, b outbox.Broker, want []eventstore.Version) {
	messages := Subscribe(t, b.Durable("check"), poisonTopic)
	for seen := map[eventstore.Version]bool{}; len(seen) < len(want); {
		msg := Next(t, messages)
		got, err := outbox.Decode(msg)
		if reason := msg.Metadata[middleware.ReasonForPoisonedKey]; err != nil || reason == "" || !slices.Contains(want, got.Version) {
			t.Fatalf("the poison queue has version %d for the reason %q, want one of %v; error %v", got.Version, reason, want, err)
		}
		seen[got.Version] = true
		msg.Ack()
	}
}
