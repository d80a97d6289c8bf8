// Package watermill_test runs the code of docs/guides/watermill.md. It is in this module because Watermill's package
// cqrs has imports that the library does not need.
package watermill_test

import (
	"context"
	"log/slog"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

func runRouter(ctx context.Context, broker outbox.Broker, sendReceipt func(context.Context, *Deposited) error) error {
	// region router
	router, err := message.NewRouter(message.RouterConfig{}, watermill.NewSlogLogger(slog.Default()))
	if err != nil {
		return err
	}
	poisonQueue, err := middleware.PoisonQueue(broker, "ledger-poison")
	if err != nil {
		return err
	}
	seen, err := middleware.NewMapExpiringKeyRepository(10 * time.Minute)
	if err != nil {
		return err
	}
	deduplicator := &middleware.Deduplicator{KeyFactory: outbox.NewDeduplicationKey(), Repository: seen, Timeout: time.Second}
	marshaler := outbox.NewMarshaler(Events)
	router.AddMiddleware(
		deduplicator.Middleware,
		poisonQueue,
		middleware.Retry{MaxRetries: 3, InitialInterval: 100 * time.Millisecond, MaxInterval: time.Second, Multiplier: 2, Logger: router.Logger()}.Middleware,
		middleware.Recoverer,
		marshaler.Middleware,
	)
	// endregion

	// region processor
	processor, err := cqrs.NewEventProcessorWithConfig(router, cqrs.EventProcessorConfig{
		Marshaler:         marshaler,
		AckOnUnknownEvent: true, // the topic also carries other types
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) {
			return "ledger", nil
		},
		SubscriberConstructor: func(p cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return broker.Durable(p.HandlerName), nil
		},
	})
	if err != nil {
		return err
	}
	if err := processor.AddHandlers(cqrs.NewEventHandler("receipts", sendReceipt)); err != nil {
		return err
	}
	return router.Run(ctx)
	// endregion
}

// region own
func onlyOwn(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		if msg.Metadata[middleware.PoisonedHandlerKey] != message.HandlerNameFromCtx(msg.Context()) {
			return nil, nil // another handler has failed on it
		}
		return next(msg)
	}
}

// endregion

func publishDeposit(ctx context.Context, broker message.Publisher, topic string) error {
	// region bus
	bus, err := cqrs.NewEventBusWithConfig(broker, cqrs.EventBusConfig{
		Marshaler:            outbox.NewMarshaler(Events),
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return topic, nil },
		OnPublish: func(p cqrs.OnEventSendParams) error { // a marshaler cannot see the context
			metadata := eventstore.MetadataFrom(p.Message.Context())
			p.Message.Metadata.Set(outbox.HeaderTenant, metadata.Tenant)
			middleware.SetCorrelationID(metadata.CorrelationID, p.Message)
			return nil
		},
	})
	if err != nil {
		return err
	}
	return bus.Publish(ctx, Deposited{Cents: 500})
	// endregion
}
