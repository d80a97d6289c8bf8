// Package rabbitmq tests package outbox/rabbitmq and keeps the constructors that preceded it.
package rabbitmq

import (
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration"
	"github.com/daybook-go/daybook/integration/internal/legacy"
	"github.com/daybook-go/daybook/internal/worker/broker"
	"github.com/daybook-go/daybook/outbox/rabbitmq"
)

// MaxMessage is the size limit of [NewPublisher] in bytes.
const MaxMessage = 16 << 20

// NewPublisher connects a publisher that declares no history stream.
//
// Deprecated: Use [rabbitmq.New].
func NewPublisher(url string) (message.Publisher, error) {
	b, err := legacy.Connect(rabbitmq.New(url, rabbitmq.Config{NoHistory: true}))
	if err != nil {
		return nil, err
	}
	return integration.Limit(legacy.Publisher{Publisher: b}, MaxMessage), nil
}

// NewSubscriber connects a subscriber with the quorum queue topic.name, which is deleted after an hour without a reader.
//
// Deprecated: Use [rabbitmq.New].
func NewSubscriber(url, name string) (message.Subscriber, error) {
	cfg := amqp.NewDurablePubSubConfig(url, func(topic string) string { return broker.AMQPQueue(topic, name) })
	cfg.Exchange.GenerateName = broker.AMQPExchange
	cfg.Connection.Reconnect = &amqp.ReconnectConfig{
		BackoffInitialInterval: 250 * time.Millisecond, BackoffMultiplier: 1.5, BackoffMaxInterval: 5 * time.Second,
	}
	cfg.Queue.Arguments = amqp091.Table{
		"x-queue-type": "quorum",
		"x-expires":    time.Hour.Milliseconds(),
	}
	cfg.Consume.Qos.PrefetchCount = 100 // one at a time otherwise
	return amqp.NewSubscriber(cfg, watermill.NopLogger{})
}

// Classify classifies a publish error.
//
// Deprecated: Use [rabbitmq.Classify].
func Classify(err error) eventstore.FailureKind {
	if _, ok := errors.AsType[*integration.TooLargeError](err); ok {
		return eventstore.Permanent
	}
	return rabbitmq.Classify(err)
}
