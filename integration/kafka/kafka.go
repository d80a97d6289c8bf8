// Package kafka tests package outbox/kafka and keeps the constructors that preceded it.
package kafka

import (
	"strings"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/internal/legacy"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/kafka"
)

func open(brokers []string) (outbox.Broker, error) {
	return kafka.New(strings.Join(brokers, ","), kafka.Config{NoCreate: true, NoBinding: true, Configure: func(s *sarama.Config) {
		s.ClientID, s.Version, s.Metadata.AllowAutoTopicCreation = "watermill", sarama.V1_0_0_0, true
	}})
}

// NewPublisher connects a publisher that neither creates topics nor applies [outbox.KafkaBinding].
//
// Deprecated: Use [kafka.New].
func NewPublisher(brokers ...string) (message.Publisher, error) {
	b, err := legacy.Connect(open(brokers))
	if err != nil {
		return nil, err
	}
	return legacy.Publisher{Publisher: b}, nil
}

// NewSubscriber returns a subscriber that receives the messages published from now on.
//
// Deprecated: Use [kafka.New].
func NewSubscriber(brokers ...string) (message.Subscriber, error) {
	b, err := open(brokers)
	if err != nil {
		return nil, err
	}
	return struct{ message.Subscriber }{b}, nil // hides Durable from inboxes
}

// Classify classifies a publish error.
//
// Deprecated: Use [kafka.Classify].
func Classify(err error) eventstore.FailureKind { return kafka.Classify(err) }
