// Package kafka is Kafka with Daybook: how publishers and subscribers are set up, and which errors mean what.
package kafka

import (
	"errors"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/outbox"
)

// region publisher

// NewPublisher connects the publisher of a relay. Publish returns when all replicas in sync have the message.
// Wrap it in [outbox.KafkaBinding] for consumers that use a CloudEvents SDK.
func NewPublisher(brokers ...string) (message.Publisher, error) {
	settings := kafka.DefaultSaramaSyncPublisherConfig()
	settings.Producer.RequiredAcks = sarama.WaitForAll
	settings.Producer.Idempotent = true // its own retries do not overtake each other
	settings.Net.MaxOpenRequests = 1    // which Idempotent asks for
	settings.Producer.Retry.Max = 3     // the relay tries again; Publish shall return meanwhile
	settings.Metadata.Retry.Backoff = 250 * time.Millisecond
	return kafka.NewPublisher(kafka.PublisherConfig{
		Brokers: brokers, OverwriteSaramaConfig: settings,
		Marshaler: marshaler{kafka.NewWithPartitioningMarshaler(outbox.PartitionKey)},
	}, nil)
}

// endregion

// region subscriber

// NewSubscriber connects a follower, which gets what is published from now on. Without a consumer group every follower
// gets all partitions, and none waits for a rebalancing.
func NewSubscriber(brokers ...string) (message.Subscriber, error) {
	return newSubscriber(brokers, sarama.OffsetNewest)
}

func newSubscriber(brokers []string, from int64) (message.Subscriber, error) {
	settings := kafka.DefaultSaramaSubscriberConfig()
	settings.Consumer.Offsets.Initial = from
	settings.Consumer.Retry.Backoff = 250 * time.Millisecond
	settings.Metadata.Retry.Backoff = 250 * time.Millisecond
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Brokers: brokers, OverwriteSaramaConfig: settings, Unmarshaler: kafka.DefaultMarshaler{}, ConsumerGroup: "",
	}, nil)
	if err != nil {
		return nil, err
	}
	return subscriber{s}, nil
}

// endregion

// region classify

// Classify judges errors of the publisher, for outbox.Config. No error that sarama retries is Permanent.
func Classify(err error) eventstore.FailureKind {
	var settings sarama.ConfigurationError
	switch {
	case errors.Is(err, sarama.ErrMessageSizeTooLarge), errors.Is(err, sarama.ErrMessageSetSizeTooLarge),
		errors.Is(err, sarama.ErrInvalidTopic), errors.Is(err, sarama.ErrInvalidRecord):
		return eventstore.Permanent
	case errors.As(err, &settings) && strings.Contains(string(settings), "larger than configured Producer.MaxMessageBytes"):
		return eventstore.Permanent // any other ConfigurationError affects every message
	case errors.Is(err, sarama.ErrInvalidMessage), // a failed checksum
		errors.Is(err, sarama.ErrUnknownTopicOrPartition): // also while a topic is created or a partition moves
		return eventstore.Transient
	}
	return eventstore.Environment // no brokers, no leader, too few replicas, rights, …
}

// endregion
